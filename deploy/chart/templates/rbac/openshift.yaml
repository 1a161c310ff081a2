{{- /* Takes (list NAMESPACE CONSTRAINT SERVICE-ACCOUNTS). */}}
{{- define "drydock.useConstraint" -}}
{{- $namespace := first . -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-scc
  namespace: {{ quote $namespace }}
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- {apiGroups: [security.openshift.io], resources: [securitycontextconstraints], resourceNames: [{{ index . 1 }}], verbs: [use]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: drydock-scc
  namespace: {{ quote $namespace }}
  labels: {app.kubernetes.io/part-of: drydock}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: drydock-scc}
subjects:
{{- range last . }}
- {kind: ServiceAccount, name: {{ . }}, namespace: {{ quote $namespace }}}
{{- end }}
{{- end }}

{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- $accounts := list "drydock-apiserver" "drydock-controller" "drydock-installer" }}
{{- if include "drydock.ownEtcd" . }}{{ $accounts = append $accounts "default" }}{{ end }}
# OpenShift's default constraint accepts only the user IDs of the namespace's range. A fixed ID keeps the store readable
# when its volume moves to another namespace or cluster.
{{ include "drydock.useConstraint" (list .Release.Namespace "nonroot-v2" $accounts) }}
{{- if .Values.nodeAgent.enabled }}
---
# The agent mounts host paths.
{{ include "drydock.useConstraint" (list .Values.nodeAgent.namespace "privileged" (list "drydock-node-agent")) }}
{{- end }}
{{- end }}
