# shellcheck shell=bash
# Two workloads that no surge can protect, for checking kubectl drydock report.

start_unprotectable() {
  local pod='spec: {containers: [{name: main, image: "pause:1"}]}'
  kubectl apply -f - <<YAML
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, $pod}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: recreated}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: recreated}}
  template: {metadata: {labels: {app: recreated}}, $pod}
YAML
  opt_in recreated
  kubectl rollout status statefulset/db deployment/recreated --timeout=2m
}

reported_down() { kubectl drydock report -o json | jq -r '[.down[] | .name + if .until then "" else " still" end] | unique | join(" ")'; }

# The report names those two, and no others. They are removed afterwards.
only_unprotectable_were_down() {
  local status=0
  eventually 120 prints "db recreated" reported_down || status=$?
  show kubectl drydock report -o wide
  kubectl delete statefulset/db deployment/recreated
  return "$status"
}
