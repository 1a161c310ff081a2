# A well-behaved web server: a readiness probe, a PDB, and time for its endpoint to be removed before it stops.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  annotations: {evictionrequest.coordination.k8s.io/surge: "true"}
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
      annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: cache}
    spec:
      containers:
      - name: web
        image: busybox:1
        args: [sh, -c, "trap exit TERM; echo ok >/www/index.html; busybox httpd -f -p 8080 -h /www & wait"]
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
        lifecycle: {preStop: {sleep: {seconds: 4}}}
        volumeMounts: [{name: cache, mountPath: /www}]
      volumes: [{name: cache, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  clusterIP: 10.96.0.80
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec:
  minAvailable: 1
  selector:
    matchLabels: {app: web}
