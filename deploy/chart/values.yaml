# For a new installation, add -f recommended.yaml to these defaults.
# values.schema.json rejects unknown keys. The comment above a value is its description in README.md.

image:
  # Prefix of all images, such as registry.example.com/drydock. Empty: images that were loaded onto the nodes.
  registry: ""
  # Empty: the chart's appVersion.
  tag: ""
  # Pin the images, each as sha256:HEX. A digest outranks the tag, so change them with every upgrade.
  digests:
    # For drydock-apiserver.
    apiserver: ""
    # For drydock-controller, which also has the installer.
    controller: ""
    # For drydock-node-agent.
    nodeAgent: ""
  # For all containers.
  pullPolicy: IfNotPresent
  # Names of Secrets in the release namespace.
  pullSecrets: []
  # Such as amd64 or arm64, if the images are built for one architecture and the cluster has others. Empty: any node.
  architecture: ""

# Choose these before installing: a claim template is immutable, and changing the backend alone moves no data.
storage:
  # rocksdb: one server with a volume. etcd: several stateless servers.
  backend: rocksdb
  # With etcd: keep the single server, which first moves its objects to etcd. See docs/operations/migrate-to-etcd.md.
  migrate: false
  # Class and access mode also apply to the chart's etcd. Empty: the default StorageClass.
  className: ""
  # ReadWriteOnce, or ReadWriteOncePod, which needs a CSI driver.
  accessMode: ReadWriteOnce
  # The size of the single server's volume.
  size: 10Gi

# With storage.backend=etcd.
etcd:
  # https://HOST:PORT of each member of an existing etcd; create the Secret drydock-etcd-client too. Empty: the chart runs etcd.
  endpoints: []
  # 1, 3 or 5, each on its own node. It cannot change after the installation.
  members: 3
  # A full image reference. Empty: etcd:3.7.3 in image.registry.
  image: ""
  # The size of each member's volume.
  size: 20Gi
  # Servers and controllers hold all objects in memory: keep their limits at three times this. See docs/reference/limits.md.
  quotaGiB: 2
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # For each pod.
  resources:
    requests: {cpu: 200m, memory: 512Mi}
    limits: {memory: 4Gi}

certificates:
  # self-managed, cert-manager or existing: docs/install/certificates.md.
  mode: self-managed
  # The lifetime of self-managed certificates, in h, m or s. Empty: 2160h.
  lifetime: ""
  # The same for their CA. Empty: 87600h.
  caLifetime: ""

# Scheduled backups of the embedded store to a second volume: docs/operations/backup-restore.md.
backup:
  enabled: false
  # The time between backups, in h, m or s.
  interval: 1h
  # How many backups to keep.
  keep: 24
  # Empty: the chart creates the claim drydock-backups, and keeps it at uninstall.
  existingClaim: ""
  # Empty: storage.className. Prefer a class that survives the loss of a node.
  storageClass: ""
  # The size of the claim that the chart creates.
  size: 10Gi

# Replaces the store by a backup before the server starts.
restore:
  # A name of your choice; each restores once. Empty: no restore.
  id: ""
  # The number of the scheduled backup. 0: the newest.
  backup: 0
  # The path of an on-demand backup, to restore instead of a scheduled one.
  from: ""

# ValidatingAdmissionPolicies that warn about faulty interceptor annotations, and about uncordoning a node under maintenance.
admissionPolicies:
  enabled: true
  # Rejects a workload with a new faulty annotation instead.
  denyFaultyAnnotations: false
  # The names that you pass to --allowed-reserved-names.
  allowedReservedNames: []

# Which Deployments get a replacement pod before an eviction: all, annotated or off.
surge:
  mode: all
  # How long a surged pod without a preStop hook is out of its Services before its eviction, up to 5. 0: it is evicted at once.
  unreadyDelaySeconds: 2
  # How many pods of a Deployment a drain replaces at a time, such as 3 or 100%. Empty: the Deployment's maxSurge.
  maxSurge: ""
  # Surge Argo Rollouts like Deployments: docs/integrations/argo-rollouts.md.
  argoRollouts: false

balance:
  # Keep the topology spread of annotated Deployments and ReplicaSets in a scale-down: docs/concepts/disruptions.md.
  enabled: false

# Keys of NoExecute taints. A pod that tolerates one for a limited time runs its interceptors during that time: docs/concepts/disruptions.md.
noticeTaints: []

rollouts:
  # Existing namespaces in which the controller may create the Jobs of rollouts.
  jobNamespaces: []
  # RBAC rules for the objects that gates read, each with apiGroups, resources and optionally resourceNames. ConfigMaps named change-freeze need none.
  gateRules: []
  prometheus:
    # The servers that gates may query, by name: docs/guides/rollouts.md. Each has a url and optionally a caSecret, tokenSecret and clientCertificateSecret, or else a kubeconfigSecret. Either may have headers and a freshnessSelector.
    sources: {}
    # How long a Prometheus must have had data before a gate trusts an empty result.
    warmUpSeconds: 180

# Makes evictions by other programs wait for surge and interceptors. Without client certificates, whoever reaches the
# controller's port can have the pods evicted for which it acts: see docs/integrations/eviction-bridge.md.
bridge:
  # off; drains, for pods on nodes that are being drained; or all, also for VPA and the descheduler.
  mode: "off"
  # true means the mode all, whatever mode says.
  enabled: false
  # How long an upgrade or kubectl drain waits for a node, in h, m or s. auto: the limits of EKS, AKS and GKE upgrades, of NVIDIA's operators and of aws-node-termination-handler, and none for other drainers. Empty: no limit.
  deadline: ""
  # Namespaces whose evictions the bridge never sees. Drydock's own is always left out.
  excludedNamespaces: [kube-system]
  # The leader tests every five minutes whether kube-apiserver reaches the bridge, by a dry run in the first of default, kube-public, kube-node-lease and kube-system that is not excluded.
  selfTest: true
  # Field managers of drainers that fail on a 429. Evictions from a node that one of them has cordoned pass, without surge and hooks.
  unprotectedManagers: []
  # Annotations of the ValidatingWebhookConfiguration.
  annotations: {}

# Drains DaemonSets step by step, also those that tolerate every taint and opt in, with a webhook that adds a scheduling
# gate: see docs/guides/drain-a-node.md.
daemonSetGate:
  enabled: false

# Lets the scheduler's victims run their interceptors for as long as the preemptor's PriorityClass allows: see
# docs/concepts/disruptions.md.
preemption:
  enabled: false
  # The users whose pod deletions are reviewed. Add only schedulers that are built on kube-scheduler 1.35 or later.
  schedulers: ["system:kube-scheduler"]

# ServiceMonitors and alerts for the Prometheus Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # Where Prometheus runs. NetworkPolicies allow scrapes from there.
  namespace: monitoring
  # Its ServiceAccount, which may then discover and scrape Drydock. Empty: prometheus-k8s may discover it, and must already be allowed to get /metrics.
  serviceAccount: ""
  # Scrape with a token from a Secret, for collectors that reject bearerTokenFile, such as Grafana Alloy. Always on for OpenShift.
  tokenSecret: false
  # Where you host docs/operations/alerts.md, to which each alert links. Empty: alerts name its path in the repository.
  runbookUrl: ""

# Limits the traffic of Drydock's pods: docs/install/helm.md.
networkPolicy:
  enabled: false
  # Where calls of kube-apiserver come from: set at least one of cidrs, konnectivity and cilium.
  controlPlane:
    # The control plane's addresses, as pods see them.
    cidrs: []
    # Allow the konnectivity agents in kube-system.
    konnectivity: false
    # Add CiliumNetworkPolicies.
    cilium: false
    # The ports of the Service "kubernetes" and of its endpoints.
    ports: [443, 6443]
  # More egress rules for the server: an audit webhook or a trace collector outside the cluster.
  extraEgress: []
  # Let the controller reach pods, which EvictionHooks with http need.
  httpHooks: true

# What helm uninstall does: docs/install/uninstall.md.
uninstall:
  # Return nodes that are under maintenance to service, instead of refusing.
  returnNodes: false
  # Release them without server or controller, even while interceptors are active.
  force: false
  # Time to schedule the hook and pull its image.
  startTimeoutSeconds: 45
  # Also render the hooks under helm template. Only for tools that honour pre-delete hooks: kubectl would run them at once.
  templateHooks: false

# For all pods but the node agent's. A component's own nodeSelector replaces this one. Linux is always selected.
nodeSelector: {}
# For all pods but the node agent's. A component's own affinity replaces this one. Drydock's own terms apply as well.
affinity: {}
# For all pods but the node agent's.
tolerations: []
# Further labels of all pods.
podLabels: {}
# Annotations of all pods.
podAnnotations: {}
# For all pods but the node agent's.
priorityClassName: system-cluster-critical
# Create the ResourceQuotas without which GKE admits no pod of a system priority class.
priorityClassQuota: true
# Create a FlowSchema and a PriorityLevelConfiguration, so that the server's access reviews do not queue behind a burst of requests.
# The chart leaves both out on GKE. `helm template` cannot detect GKE, and needs `platforms/gke.yaml` for that.
flowSchema: true
# How long pods without a volume stay on a node that is not ready or unreachable. Kubernetes' default is 300.
nodeFailureTolerationSeconds: 30

apiserver:
  # Default: 1 with rocksdb, 3 with etcd, each on its own node.
  replicas: null
  # The control plane must reach it: docs/install/managed-clusters.md.
  port: 8443
  # Listen on the node's address, for a control plane that cannot reach pods.
  hostNetwork: false
  # Of the single server's StatefulSet, and immutable. Empty: Parallel in a new Helm release: docs/install/upgrade.md.
  podManagementPolicy: ""
  # Further flags, each as --flag or --flag=value: docs/reference/flags.md.
  extraArgs: []
  # Further volumes of the pod.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []
  # For example a KMS plugin, as a sidecar with restartPolicy: Always.
  extraInitContainers: []
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # Keep the memory limit at four times --storage-object-bytes-limit: docs/reference/limits.md.
  resources:
    requests: {cpu: 200m, memory: 512Mi}
    limits: {memory: 6Gi}

controller:
  # One of them leads.
  replicas: 2
  # required: a controller never starts on a node that another program drains. preferred: it does if no other node fits.
  avoidDrainedNodes: required
  # For metrics and webhooks.
  port: 10258
  # As for the server; only webhooks need it. Each replica then needs a node of its own.
  hostNetwork: false
  # Further flags.
  extraArgs: []
  # Further volumes of the pod.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # From 15,000 pods, raise the memory request by the table in docs/reference/limits.md. Keep the memory limit equal to the server's.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 6Gi}

installer:
  # On different nodes, where there are several.
  replicas: 2
  # Answer for the API while no server does, so that namespaces can be deleted: docs/install/high-availability.md.
  standIn: true
  # Of the stand-in. The control plane must reach it. Default: apiserver.port.
  port: null
  # For probes and metrics.
  healthPort: 8081
  # Set it if the server needs it, with a port of its own. Each replica then needs a node of its own.
  hostNetwork: false
  # Further flags.
  extraArgs: []
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # Also for the uninstall hooks.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 512Mi}

# A DaemonSet with access to the hosts: docs/guides/node-agent.md. Enable it and at least one duty.
nodeAgent:
  enabled: false
  # It must allow the Pod Security level privileged, and contain image.pullSecrets.
  namespace: drydock-node-agent
  # Create that namespace, and delete it at uninstall.
  createNamespace: true
  # Stops static pods during a drain.
  staticPods:
    enabled: false
    # The kubelet's staticPodPath.
    manifestDir: /etc/kubernetes/manifests
    # Control-plane pods to stop too, as NAMESPACE/NAME in their manifests.
    controlPlanePods: []
  # Delays a shutdown until the node is drained, for at most logind's InhibitDelayMaxSec.
  shutdown:
    enabled: false
    # Returns the node to service when it is ready again.
    completeAfterBoot: false
  # Reboots nodes for a NodeRollout with the action reboot.
  reboot:
    enabled: false
  # Labels the node while this file exists.
  sentinel:
    enabled: false
    # The file on the host.
    path: /var/run/reboot-required
  # The system bus, for shutdown and reboot.
  dbusSocket: /run/dbus/system_bus_socket
  # For the agent's pods.
  priorityClassName: system-node-critical
  # Further flags.
  extraArgs: []
  # Further volumes of the pod.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []
  # The agent ignores the top-level nodeSelector, and tolerates every taint.
  nodeSelector: {}
  # The agent also ignores the top-level affinity. It avoids Fargate and virtual-kubelet nodes, unless you set a required node affinity here.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # For each pod.
  resources:
    requests: {cpu: 5m, memory: 20Mi}
    limits: {memory: 128Mi}
