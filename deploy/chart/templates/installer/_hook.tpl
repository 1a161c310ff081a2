{{/* A pre-delete hook that runs drydock-installer. Takes a dict: root, name, weight, deadline (seconds), args. */}}
{{- define "drydock.hook" -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{ include "drydock.labels" (list .root "drydock-uninstall") }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-weight: {{ quote .weight }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  activeDeadlineSeconds: {{ int .deadline }}
  ttlSecondsAfterFinished: 600
  # A refusal is final; an eviction by a running drain is not.
  backoffLimit: 0
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions: [{type: DisruptionTarget, status: "True"}]
  template:
    metadata:
      labels: {{ include "drydock.labels" (list .root "drydock-uninstall") }}
    spec:
      serviceAccountName: drydock-installer
      restartPolicy: Never
      {{- include "drydock.pod" (dict "root" .root "component" (omit .root.Values.installer "hostNetwork") "onDrainedNodes" true) | nindent 6 }}
      containers:
      - name: drydock-installer
        image: {{ include "drydock.image" (list .root "drydock-controller") }}
        command: [drydock-installer]
        args: {{ toJson .args }}
        {{- include "drydock.container" (list .root .root.Values.installer) | nindent 8 }}
{{- end }}

{{- /* kubectl would run a hook at once, and so uninstall Drydock. Under helm template, lookup finds nothing. */}}
{{- define "drydock.hasHooks" }}
{{- if or .Values.uninstall.templateHooks (lookup "v1" "Namespace" "" "kube-system") }}true{{ end }}
{{- end }}
