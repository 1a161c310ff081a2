# Generated from deploy/chart by deploy/generate.sh.
# GKE admits a pod of a system priority class only if a quota covers it. This one is a permission, not a limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: drydock-priority-class
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: ["system-cluster-critical"]}
