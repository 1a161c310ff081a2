# shellcheck shell=bash
# Runs the workloads of examples/. $patroni is the directory that examples/postgresql/image.sh prints.
source tests/nodes/databases.sh
patroni=${1:?pass the directory that examples/postgresql/image.sh prints}

node_of() { kubectl get pods -l "$1" -o 'jsonpath={.items[*].spec.nodeName}'; }

# start_build [JQ-FILTER]: starts the CI job, changed by the filter.
start_build() {
  kubectl create -f examples/ci-job/job.yaml --dry-run=client -o json | jq "${1:-.}" | kubectl create -f -
  eventually 120 mentions building kubectl logs job/build
}

# Waits for the CI job, and prints how often it was started.
starts_of_build() {
  kubectl wait job/build --for=condition=Complete --timeout=3m >&2
  kubectl get job build -o json | jq '.status | .succeeded + (.failed // 0)'
}

start_postgresql() {
  kubectl create secret generic postgres --from-literal={superuser,replication,handover,app}="$(openssl rand -hex 16)"
  kubectl apply -k examples/postgresql
}

# Both members and both pools are ready, and the standby is synchronous.
postgresql_is_settled() {
  local leader
  kubectl get pods -l 'app in (postgres,pgbouncer)' -o json \
    | jq -e '.items | length == 4 and all(.[]; .status.containerStatuses[0].ready and (.metadata.deletionTimestamp | not))' \
    && leader=$(kubectl get pods -l app=postgres,role=master -o 'jsonpath={.items[0].status.podIP}') \
    && request "http://$leader:8008/cluster" | jq -e '[.members[] | select(.state | IN("running", "streaming")) | .role] | sort == ["leader", "sync_standby"]'
}

# The writer uses the image's libpq, and runs on the control plane's host, which no drain touches.
start_writer() {
  local address password
  address=$(kubectl get service pgbouncer -o 'jsonpath={.spec.clusterIP}')
  password=$(kubectl get secret postgres -o 'jsonpath={.data.app}' | base64 --decode)
  PGPASSWORD=$password chroot "$patroni/rootfs" /usr/bin/python3 - "host=$address user=app sslmode=disable gssencmode=disable" \
    <tests/nodes/writer.py >"$CLUSTER/writes" 2>"$CLUSTER/writer.log" &
  writer=$!
  eventually 60 grep -x writing "$CLUSTER/writer.log"
}
