# A database pod, whose hook waits for a backup and whose PDB needs one ready replica, and a web application with a single replica.
apiVersion: v1
kind: Pod
metadata:
  name: database-0
  namespace: default
  labels: { app: database, backup: running }
spec:
  nodeName: node-a
  terminationGracePeriodSeconds: 1
  containers: [{ name: database, image: example/database }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: database
  namespace: default
spec:
  minAvailable: 1
  selector: { matchLabels: { app: database } }
---
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata:
  name: backup
  namespace: default
spec:
  podSelector: { matchLabels: { app: database } }
  wait:
    until: pod.metadata.labels.backup == 'done'
  timeoutSeconds: 1800
  # Without a finished backup, the pod stays. Only such a hook lets a drain evict a pod that has no controller.
  onFailure: Block
---
# It comes after the database, so that its pod goes to node-b, which is still empty.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: default
spec:
  replicas: 1
  selector: { matchLabels: { app: web } }
  template:
    metadata:
      labels: { app: web }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: example/web
          # A simulated pod takes this long to start.
          readinessProbe: { tcpSocket: { port: 8080 }, initialDelaySeconds: 4 }
