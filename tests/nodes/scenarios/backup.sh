# shellcheck shell=bash
# A database keeps its data in an emptyDir, and its backup fails twice. No drain evicts it before the third backup has succeeded.
source tests/nodes/web.sh

# The nodes share this directory, which stands for the store of the backups.
records=$CLUSTER/records
install -d -m 777 "$records"
install -D /dev/stdin "$records/cgi-bin/backup" <<'SCRIPT'
#!/usr/local/bin/busybox sh
echo "$REQUEST_METHOD" >>/records/calls
if [ "$(busybox grep -c POST /records/calls)" -le 2 ]; then
  printf 'Status: 500 Failed\r\n\r\n'
else
  busybox cp /data/orders /records/saved
  printf 'Content-Type: text/plain\r\n\r\n'
fi
SCRIPT

start_database() {
  kubectl apply -f - <<YAML
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database}
spec:
  selector: {matchLabels: {app: database}}
  template:
    metadata: {labels: {app: database}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: busybox:1
        args: [httpd, -f, -p, "8080", -h, /records]
        ports: [{name: admin, containerPort: 8080}]
        volumeMounts: [{name: data, mountPath: /data}, {name: records, mountPath: /records}]
      volumes: [{name: data, emptyDir: {}}, {name: records, hostPath: {path: "$records"}}]
---
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: backup}
spec:
  podSelector: {matchLabels: {app: database}}
  http: {port: admin, path: /cgi-bin/backup}
  timeoutSeconds: 10
  onFailure: Block
YAML
  kubectl rollout status statefulset/database --timeout=2m
}
uid_of_database() { kubectl get pod database-0 -o 'jsonpath={.metadata.uid}'; }

# survives ORDERS DRAIN...: the drain removes the pod, but only after these orders were saved.
survives() {
  local uid
  kubectl rollout status statefulset/database --timeout=2m
  rm -f "$records/calls" "$records/saved"
  kubectl exec database-0 -- busybox sh -c "echo $1 >/data/orders"
  uid=$(uid_of_database)
  "${@:2}"
  prints "$1" cat "$records/saved"
  prints 3 grep -c POST "$records/calls"
  fails prints "$uid" uid_of_database
}

step "Install Drydock on n3, with a deadline that passes long before the third backup"
only_on n3 install_as_in_readme --set bridge.deadline=10s
bridge_is_called
only_on n1 start_database

step "kubectl drain waits beyond its deadline"
kubectl cordon n3
began=$SECONDS
survives 41 kubectl_drain n1
[ $((SECONDS - began)) -gt 15 ]
kubectl uncordon n1

step "Drydock's drain does not skip the backup that alone frees the pod"
survives 42 drain n2 --skip-interceptors-after 0 --ignore-pdbs-after 0
complete_drain n2

step "With the default policy, the hook frees no pod"
kubectl rollout status statefulset/database --timeout=2m
kubectl patch evictionhook backup --type=merge -p '{"spec": {"onFailure": null}}'
mentions 'default/statefulset/database: data' eval 'fails kubectl drydock drain n1 2>&1'
is_running database-0
