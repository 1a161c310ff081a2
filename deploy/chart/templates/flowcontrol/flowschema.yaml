{{- /* GKE rejects FlowSchemas for the levels that it calls critical, which could fail the install. EKS rejects the level exempt. */}}
{{- if and (dig "flowSchema" true .Values.AsMap) (not (.Capabilities.APIVersions.Has "networking.gke.io/v1")) }}
# A proxied request holds a seat at kube-apiserver while drydock-apiserver makes these calls for it. In the same priority level,
# a burst of requests would take every seat, and then wait for calls that get none.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: drydock-apiserver
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  # Just ahead of the built-in service-accounts, so that an admin's own FlowSchema comes first.
  matchingPrecedence: 8900
  priorityLevelConfiguration: {name: workload-high}
  distinguisherMethod: {type: ByUser}
  rules:
  - subjects:
    - kind: ServiceAccount
      serviceAccount: {name: drydock-apiserver, namespace: {{ .Release.Namespace | quote }}}
    resourceRules:
    - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create], clusterScope: true}
    - {apiGroups: [""], resources: [namespaces, pods], verbs: [get], namespaces: ["*"]}
{{- end }}
