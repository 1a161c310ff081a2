{{- if eq .Values.storage.backend "etcd" }}
# drydock-apiserver on etcd reports members that are gone, slow or full as events about its APIService, which is cluster-scoped:
# such events are in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-apiserver-events
  namespace: default
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: drydock-apiserver-events
  namespace: default
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: drydock-apiserver-events
subjects:
- kind: ServiceAccount
  name: drydock-apiserver
  namespace: {{ .Release.Namespace | quote }}
{{- end }}
