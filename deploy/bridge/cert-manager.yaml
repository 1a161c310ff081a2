# Generated from deploy/chart by deploy/generate.sh.
# The serving certificate of drydock-controller, from the authority of ../certificates/cert-manager.yaml.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: drydock-controller
  namespace: "drydock-system"
spec:
  secretName: drydock-controller-serving
  dnsNames:
  - drydock-controller.drydock-system.svc
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {kind: Issuer, name: drydock-ca}
