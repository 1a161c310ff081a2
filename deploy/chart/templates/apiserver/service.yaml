# The Service through which kube-apiserver reaches drydock-apiserver. The serving certificate must be valid
# for its DNS name, drydock-apiserver.{{ .Release.Namespace }}.svc.
apiVersion: v1
kind: Service
metadata:
  name: drydock-apiserver
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock}
spec:
  selector: {app.kubernetes.io/name: drydock-apiserver}
  ports:
  - name: https
    port: 443
    targetPort: https
