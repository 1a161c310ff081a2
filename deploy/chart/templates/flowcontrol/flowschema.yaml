{{- /* GKE rejects FlowSchemas for the levels that it calls critical, which could fail the install. EKS rejects the level exempt. */}}
{{- if and .Values.flowSchema (not (.Capabilities.APIVersions.Has "networking.gke.io/v1")) }}
# A proxied request holds a seat at kube-apiserver while drydock-apiserver makes the calls below for it. If the requests shared a
# priority level with those calls, a burst would take every seat, and then wait for calls that get none.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: drydock-apiserver
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 10
    # kube-apiserver returns lent seats only every 10 s, and a burst begins while this level is idle.
    lendablePercent: 0
    limitResponse:
      type: Queue
      # The level has one user, and so needs no fair queuing.
      queuing: {queues: 1, handSize: 1, queueLengthLimit: 1000}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: drydock-apiserver
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  # Just ahead of the built-in FlowSchema for this namespace's service accounts, so that an admin's own FlowSchema comes first.
  matchingPrecedence: {{ eq .Release.Namespace "kube-system" | ternary 890 8900 }}
  priorityLevelConfiguration: {name: drydock-apiserver}
  distinguisherMethod: {type: ByUser}
  rules:
  - subjects:
    - kind: ServiceAccount
      serviceAccount: {name: drydock-apiserver, namespace: {{ .Release.Namespace | quote }}}
    resourceRules:
    - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create], clusterScope: true}
    - {apiGroups: [""], resources: [namespaces, pods], verbs: [get], namespaces: ["*"]}
{{- end }}
