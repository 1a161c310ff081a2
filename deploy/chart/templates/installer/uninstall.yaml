{{- if include "drydock.hasHooks" . }}
{{- $args := list "uninstall" (print "--namespace=" .Release.Namespace) }}
{{- if .Values.uninstall.returnNodes }}{{ $args = append $args "--return-nodes" }}{{ end }}
{{- if .Values.uninstall.force }}{{ $args = append $args "--force" }}{{ end }}
# Unregisters Drydock before its pods are deleted, or refuses. It ends before Helm's default timeout of five minutes.
{{ include "drydock.hook" (dict "root" . "name" "drydock-uninstall" "weight" 1 "deadline" 280 "args" $args) }}
{{- end }}
