{{- if .Values.installer.standIn }}
# While no server is available, the installers point the APIServices at this Service, so that namespaces can be deleted.
apiVersion: v1
kind: Service
metadata:
  name: drydock-stand-in
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: drydock-stand-in, app.kubernetes.io/part-of: drydock}
spec:
  # The installers are unready then. Those that run keep the second label on their pods, and remove it from the others.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: drydock-installer, installer.drydock.local/stand-in: "true"}
  ports:
  - {name: https, port: 443, targetPort: stand-in}
  - {name: metrics, port: 8081, targetPort: health}
{{- end }}
