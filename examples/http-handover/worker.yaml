apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
  labels: {app: worker}
  # A drain starts a third worker before it stops one.
  annotations: {evictionrequest.coordination.k8s.io/surge: "true"}
spec:
  replicas: 2
  selector: {matchLabels: {app: worker}}
  template:
    metadata:
      labels: {app: worker}
    spec:
      containers:
      - name: worker
        image: python:3
        command: [python3, /worker/worker.py]
        env: [{name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
        ports: [{name: admin, containerPort: 8081}]
        readinessProbe: {tcpSocket: {port: admin}, periodSeconds: 2}
        volumeMounts: [{name: worker, mountPath: /worker}]
      volumes: [{name: worker, configMap: {name: worker}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: worker}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: worker}}
