{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "drydock-backups" }}
{{- $current := dig "spec" "storageClassName" "" $claim }}
{{- $class := .Values.backup.storageClass | default .Values.storage.className }}
{{- $size := "" }}
{{- $isOurs := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $claim) .Release.Name }}
{{- $isBound := and (eq (dig "status" "phase" "" $claim) "Bound") (not (dig "metadata" "deletionTimestamp" "" $claim)) }}
{{- $isUsed := and .Values.backup.enabled (not .Values.backup.existingClaim) }}
{{- if and $isBound (not (and $isUsed .Values.backup.storageClass)) }}
  {{- /* The claim keeps its class, also if the data volume gets another one.
  Helm removes a field that only the previous revision has, and the class is immutable. So a default class stays unnamed. */}}
  {{- $isNamed := eq $class $current }}
  {{- range $claim.metadata.managedFields }}
    {{- if and (ne .manager "kube-controller-manager") (hasKey (dig "fieldsV1" "f:spec" dict .) "f:storageClassName") }}
      {{- $isNamed = true }}
    {{- end }}
  {{- end }}
  {{- $class = ternary $current "" $isNamed }}
{{- end }}
{{- if $isUsed }}
  {{- $size = .Values.backup.size }}
  {{- /* Kubernetes would reject the claim only after Helm has restarted the server. */}}
  {{- if and $class $current (ne $class $current) }}
    {{- fail (printf "the claim drydock-backups has the class %s, which cannot change to %s: delete the claim if it has no backups that you need, or set backup.existingClaim" $current $class) }}
  {{- end }}
{{- else if and $isOurs $isBound }}
  {{- /* An unused claim stays in the release: Helm 3 cannot roll back to an object that exists outside the last revision.
  A Pending one has no backups, and would block --wait. */}}
  {{- $size = $claim.spec.resources.requests.storage }}
{{- end }}
{{- if $size }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: drydock-backups
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
  # Backups outlive the release, as the data claim does.
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD prunes despite Helm's annotation, and would report a claim that it may not prune as out of sync.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec:
  accessModes: [ReadWriteOnce]
  {{- with $class }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ $size }}}
{{- end }}
