# shellcheck shell=bash
# Drydock is installed, drains every node under an application's load, its own too, and is removed.
source tests/nodes/steps.sh

step "Install Drydock"
install_as_in_readme
show kubectl drydock doctor
namespace_can_be_deleted

step "Start an application, and send it requests"
show kubectl apply -f tests/nodes/application.yaml
kubectl rollout status deployment/web --timeout=2m
eventually 60 request http://10.96.0.80
start_load request http://10.96.0.80
show kubectl get pods -A -o wide

for node in n1 n2 n3; do
  step "Drain $node; Drydock's server and its volume are on $(server_node)"
  drain $node
  is_empty $node
  namespace_can_be_deleted
  complete_drain drain-$node
  nodes_are_in_service
done

step "Remove Drydock"
uninstall_drydock
nothing_is_left
no_request_failed
echo "Every node was drained and returned to service, and a namespace could be deleted at every step."
