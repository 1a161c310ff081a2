# The namespace of Drydock's workloads, their service accounts, and the controller's Lease.
apiVersion: v1
kind: Namespace
metadata:
  name: drydock-system
  labels:
    app.kubernetes.io/part-of: drydock
    pod-security.kubernetes.io/enforce: restricted
