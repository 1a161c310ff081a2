{{- if and (include "drydock.webhooks" .) (eq .Values.certificates.mode "cert-manager") }}
# The serving certificate of drydock-controller, from the authority of ../certificates/cert-manager.yaml.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
spec:
  secretName: drydock-controller-serving
  dnsNames:
  - drydock-controller.{{ .Release.Namespace }}.svc
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {kind: Issuer, name: drydock-ca}
{{- end }}
