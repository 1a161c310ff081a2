# A database, whose hook waits for a backup and whose PDB needs one ready replica, and a web application. Each has a single replica.
# On a cluster the database would be a StatefulSet, for which standalone mode creates no pods.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: database
  namespace: default
  labels: { app: database }
spec:
  replicas: 1
  # Like a StatefulSet, this strategy rules out a surge.
  strategy: { type: Recreate }
  selector: { matchLabels: { app: database } }
  template:
    metadata:
      labels: { app: database, backup: running }
    spec:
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
  # Without a finished backup, the pod stays.
  onFailure: Block
---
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
