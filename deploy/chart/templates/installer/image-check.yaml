{{- if include "drydock.hasHooks" . }}
# A Job whose image cannot be pulled fails only at its deadline, and that of drydock-uninstall must be long. This one fails first.
{{ include "drydock.hook" (dict "root" . "name" "drydock-uninstall-image-check" "weight" 0 "deadline" .Values.uninstall.startTimeoutSeconds "args" (list "--help")) }}
{{- end }}
