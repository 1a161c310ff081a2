# Registers the interceptor of examples/ for the database.
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionInterceptor
metadata:
  name: backup.example.com
spec:
  interceptorName: backup.example.com
  podSelector: { matchLabels: { app: database } }
