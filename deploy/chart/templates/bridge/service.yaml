{{- if or (include "drydock.webhooks" .) .Values.monitoring.enabled }}
# Where kube-apiserver reaches the webhooks, and Prometheus the metrics: every ready replica of the controller.
apiVersion: v1
kind: Service
metadata:
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock}
spec:
  selector: {app.kubernetes.io/name: drydock-controller}
  ports:
  - {name: https, port: 443, targetPort: https}
{{- end }}
