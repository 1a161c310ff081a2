# A web application with three pods, and a database pod. Its PDB allows no eviction, and its hook waits for a backup.
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  namespace: default
  labels: { app: web }
spec:
  nodeName: node-a
  terminationGracePeriodSeconds: 1
  containers: [{ name: web, image: example/web }]
---
apiVersion: v1
kind: Pod
metadata:
  name: web-2
  namespace: default
  labels: { app: web }
spec:
  nodeName: node-a
  terminationGracePeriodSeconds: 1
  containers: [{ name: web, image: example/web }]
---
apiVersion: v1
kind: Pod
metadata:
  name: web-3
  namespace: default
  labels: { app: web }
spec:
  nodeName: node-b
  terminationGracePeriodSeconds: 1
  containers: [{ name: web, image: example/web }]
---
apiVersion: v1
kind: Pod
metadata:
  name: database-0
  namespace: default
  labels: { app: database }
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
  maxUnavailable: 0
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
    until: pod.metadata.?annotations[?'example.com/backup'].orValue('') == 'done'
  timeoutSeconds: 3600
