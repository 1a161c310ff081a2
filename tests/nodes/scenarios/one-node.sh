# shellcheck shell=bash
# The kustomization, on a cluster of one node.
source tests/nodes/steps.sh

show kubectl apply -k deploy
system wait --for=condition=Available deployment --all --timeout=5m
is_available

step "Pods listen on IPv4 and IPv6"
for endpoint in apiserver,https,8443 controller,https,10258 installer,http,8081; do
  IFS=, read -r program scheme port <<<"$endpoint"
  read -r ipv4 ipv6 < <(system get pods -l "app.kubernetes.io/name=drydock-$program" -o 'jsonpath={.items[0].status.podIPs[*].ip}{"\n"}')
  request --insecure "$scheme://$ipv4:$port/livez"
  request --insecure "$scheme://[$ipv6]:$port/livez"
done

step "The drain takes cluster DNS, and leaves Drydock"
start_pod web n1
mentions OwnPod drain n1
is_empty n1
is_empty n1 --namespace kube-system
namespace_can_be_deleted

step "Drydock starts without DNS, and returns the node"
hosts off n1
hosts on n1
eventually 180 is_available
complete_drain drain-n1
nodes_are_in_service

step "A second apply keeps the webhooks' secret paths"
paths=$(secret_paths)
show kubectl apply -k deploy
prints "$paths" secret_paths

step "Removal is one command, and a new installation finds the data"
kubectl create -f examples/ci-job/hook.yaml
show deploy/uninstall.sh
nothing_is_left
show kubectl apply -k deploy
system wait --for=condition=Available deployment --all --timeout=5m
eventually 60 kubectl get evictionhook build

step "When asked to, it deletes the data"
show deploy/uninstall.sh --delete-data
nothing_is_left
prints "" kubectl get namespace drydock-system --ignore-not-found -o name
