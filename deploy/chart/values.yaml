# values.schema.json rejects unknown keys. The comment above a value is its description in README.md.

image:
  # The prefix of all image names, such as registry.example.com/drydock. Leave it empty if you loaded the images onto the nodes.
  registry: ""
  # The tag of Drydock's images. If empty, the chart's appVersion is used.
  tag: ""
  # Pins the images by digest, each as sha256:HEX. A digest overrides the tag, so change the digests with every upgrade.
  digests:
    # The digest of the image drydock-apiserver.
    apiserver: ""
    # The digest of the image drydock-controller, which also contains the installer.
    controller: ""
    # The digest of the image drydock-node-agent.
    nodeAgent: ""
  # The imagePullPolicy of all containers.
  pullPolicy: IfNotPresent
  # The names of image pull Secrets in the release namespace.
  pullSecrets: []
  # Runs Drydock only on nodes of this CPU architecture, such as amd64 or arm64. Set it if your images are built for one architecture and the cluster
  # has others. If empty, any node can be used.
  architecture: ""

# Choose the storage settings before you install. A StatefulSet's volume claim template is immutable, and changing the backend does not move the data.
storage:
  # Where Drydock stores its objects. With rocksdb, one server keeps them on its volume. With etcd, several stateless servers share them.
  backend: rocksdb
  # Enable together with backend=etcd to move an existing installation to etcd. The chart then keeps the single server, which moves its objects to
  # etcd before it serves. See docs/operations/etcd.md#migrate-to-etcd.
  migrate: false
  # The StorageClass of the server's volume, or of the volumes of the chart's etcd. If empty, the default StorageClass is used.
  className: ""
  # The access mode of the server's or etcd's volumes: ReadWriteOnce or ReadWriteOncePod. ReadWriteOncePod needs a CSI driver.
  accessMode: ReadWriteOnce
  # The size of the single server's volume. To change the size, class or access mode of an existing volume, see docs/operations/backup-restore.md#the-servers-volume.
  size: 10Gi

# These values apply only with storage.backend=etcd.
etcd:
  # To use an existing etcd, list its members as https://HOST:PORT, and create the Secret drydock-etcd-client. If empty, the chart runs its own etcd.
  endpoints: []
  # The number of etcd members: 1, 3 or 5. Each member needs its own node. The number cannot change after the installation.
  members: 3
  # The full reference of the etcd image. If empty, etcd:3.7.3 is pulled from image.registry.
  image: ""
  # The size of each member's volume.
  size: 20Gi
  # etcd's storage quota. Servers and controllers keep all objects in memory, so keep their memory limits at three times this quota. See
  # docs/reference/sizes.md#memory.
  quotaGiB: 2
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # The resources of each pod.
  resources:
    requests: {cpu: 200m, memory: 512Mi}
    limits: {memory: 4Gi}

certificates:
  # Who issues Drydock's TLS certificates: self-managed (Drydock's installer), cert-manager, or existing (you provide the Secrets). See
  # docs/install/certificates.md.
  mode: self-managed
  # The lifetime of self-managed certificates, in h, m or s. If empty, 2160h (90 days).
  lifetime: ""
  # The lifetime of the self-managed CA, in h, m or s. If empty, 87600h (10 years).
  caLifetime: ""

# Backs up the embedded store (storage.backend=rocksdb) to a second volume on a schedule. See docs/operations/backup-restore.md.
backup:
  enabled: false
  # The time between backups, in h, m or s.
  interval: 1h
  # How many backups to keep.
  keep: 24
  # An existing PersistentVolumeClaim for the backups. If empty, the chart creates the claim drydock-backups, and keeps that claim when you uninstall.
  existingClaim: ""
  # The StorageClass of the claim that the chart creates. Prefer a class whose volumes survive the loss of a node. If empty, a new claim gets
  # storage.className, and an existing claim keeps its class.
  storageClass: ""
  # The size of the claim that the chart creates.
  size: 10Gi

# Replaces the store with a backup before the server starts.
restore:
  # To restore a backup, set this to a name that you have not used before. Each name causes only one restore. If empty, nothing is restored.
  id: ""
  # The number of the scheduled backup to restore. 0 restores the newest.
  backup: 0
  # The path of an on-demand backup, to restore instead of a scheduled one.
  from: ""

# Installs ValidatingAdmissionPolicies that warn about invalid interceptor annotations, and about uncordoning a node that is under maintenance.
# The policies that limit Drydock's own accounts are always installed.
admissionPolicies:
  enabled: true
  # Rejects a workload that gets a new invalid interceptor annotation, instead of only warning.
  denyFaultyAnnotations: false
  # If you pass names to the flag --allowed-reserved-names, list them here too, so that the policies accept them.
  allowedReservedNames: []

# A surge starts a replacement pod before the old pod is evicted, so two instances run at once. See docs/guides/surge.md.
surge:
  # Which workloads are surged. annotated: those that opt in. all: those that do not opt out. off: none.
  mode: annotated
  # The Deployments and Argo Rollouts that opt in without an annotation, as NAMESPACE/NAME. A * matches any text. kubectl drydock check -o values
  # proposes entries.
  workloads: []
  # Before a surged pod without a preStop hook is evicted, Drydock takes it out of its Services for this many seconds, at most 5. With 0, the pod is
  # evicted at once.
  unreadyDelaySeconds: 2
  # How many pods of a Deployment a drain replaces at a time, such as 3 or 100%. If empty, the Deployment's own maxSurge applies.
  maxSurge: ""
  # Surges Argo Rollouts in the same way as Deployments. See docs/guides/surge.md#argo-rollouts.
  argoRollouts: true

balance:
  # Keeps the pods of annotated Deployments and ReplicaSets spread over their topology when they scale down. See docs/concepts/disruptions.md.
  enabled: false

# The keys of NoExecute taints that announce the loss of a node. If a pod tolerates such a taint for a limited time, and has a hook or another
# interceptor of its application, Drydock runs the pod's interceptors during that time. See docs/concepts/disruptions.md.
noticeTaints: []

rollouts:
  # Existing namespaces in which the controller may create the Jobs of rollouts.
  jobNamespaces: []
  # RBAC rules that let the controller read the objects that rollout gates check. Each rule has apiGroups, resources and optionally resourceNames.
  # ConfigMaps named change-freeze need no rule.
  gateRules: []
  prometheus:
    # The Prometheus servers that rollout gates may query, by name. Give each source either a url (optionally with caSecret, tokenSecret and
    # clientCertificateSecret) or a kubeconfigSecret. Any source may also have headers and a freshnessSelector. See docs/guides/rollouts.md.
    sources: {}
    # A gate trusts an empty query result only if Prometheus has had data for this many seconds.
    warmUpSeconds: 180

# The eviction bridge is a webhook that makes evictions by other programs, such as kubectl drain, wait for surges and interceptors. It answers
# only at a secret path, which the installer writes into the webhook's configuration. See
# docs/integrations/drainers.md.
bridge:
  # Which evictions the bridge handles. off: none. drains: evictions from nodes that are being drained. all: every eviction, including those by the
  # Vertical Pod Autoscaler and the descheduler.
  mode: drains
  # How long your upgrade or kubectl drain waits for a node, in h, m or s. The bridge lets evictions through in time for that limit. auto uses the
  # known limits of EKS, AKS and GKE upgrades, NVIDIA's operators and aws-node-termination-handler, and no limit for other drainers. If empty, there
  # is no limit.
  deadline: auto
  # Evictions in these namespaces bypass the bridge. Drydock's own namespace is always excluded.
  excludedNamespaces: []
  # Every five minutes, the leading controller tests whether kube-apiserver reaches the bridge. The test is a dry run in the first of these
  # namespaces that is not excluded: default, kube-public, kube-node-lease, kube-system.
  selfTest: true
  # The field managers of drainers that fail when an eviction is rejected with 429, instead of retrying. If such a drainer has cordoned a node, the
  # node's pods are evicted without surges and hooks. drainers/ansible.yaml sets this for Ansible.
  unprotectedManagers: []
  # Annotations of the ValidatingWebhookConfiguration.
  annotations: {}

# Installs a webhook that adds a scheduling gate to DaemonSet pods. A drain can then evict DaemonSets step by step. A DaemonSet that tolerates
# every taint is evicted only if it opts in. See docs/guides/drain-a-node.md.
daemonSetGate:
  enabled: false

# When the scheduler preempts a pod, runs the pod's interceptors first, for as long as the PriorityClass of the preempting pod allows. See
# docs/concepts/disruptions.md.
preemption:
  enabled: false
  # The user names of the schedulers whose pod deletions the webhook reviews. Add only schedulers that are built on kube-scheduler 1.35 or later.
  schedulers: ["system:kube-scheduler"]

# Creates ServiceMonitors and alert rules for the Prometheus Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects ServiceMonitors and alert rules.
  labels: {}
  # The namespace in which Prometheus runs. Drydock's NetworkPolicies allow scrapes from this namespace.
  namespace: monitoring
  # The ServiceAccount of Prometheus. The chart allows this account to discover and scrape Drydock. If empty, the chart allows prometheus-k8s to
  # discover Drydock, and that account must already have permission to get /metrics.
  serviceAccount: ""
  # Scrape with a token from a Secret, for collectors that reject bearerTokenFile, such as Grafana Alloy. Always on for OpenShift.
  tokenSecret: false
  # The URL at which you host docs/operations/alerts.md. Each alert links to that page. If empty, alerts give the page's path in the repository.
  runbookUrl: ""

# Creates NetworkPolicies that limit the traffic of Drydock's pods. See docs/install/helm.md.
networkPolicy:
  enabled: false
  # Where kube-apiserver's requests to Drydock come from. Set at least one of cidrs, konnectivity and cilium.
  controlPlane:
    # The control plane's addresses as CIDRs, as they appear to pods.
    cidrs: []
    # Allows requests from the konnectivity agents in kube-system.
    konnectivity: false
    # Adds CiliumNetworkPolicies that allow the traffic of kube-apiserver.
    cilium: false
    # The ports on which Drydock may connect to kube-apiserver. List the port of the Service "kubernetes", and the ports of its endpoints.
    ports: [443, 6443]
  # Additional egress rules for the server, for example to reach an audit webhook or a trace collector outside the cluster.
  extraEgress: []
  # Lets the controller connect to pods. EvictionHooks with an http action need this.
  httpHooks: true

# What helm uninstall does: docs/install/uninstall.md.
uninstall:
  # If nodes are under maintenance, helm uninstall returns them to service. Otherwise the uninstall fails.
  returnNodes: false
  # helm uninstall returns nodes to service without the help of the server or the controller, even while interceptors are active.
  force: false
  # How long the uninstall hook's pod may take to be scheduled and to pull its image.
  startTimeoutSeconds: 45
  # Includes the uninstall hooks in the output of helm template. Enable this only for tools that honour pre-delete hooks: kubectl apply would run the
  # uninstall at once.
  templateHooks: false

# The nodeSelector of all pods except the node agent's. A component's own nodeSelector replaces this one. The chart always selects Linux nodes.
nodeSelector: {}
# The affinity of all pods except the node agent's. A component's own affinity replaces this one. The chart adds Drydock's own affinity terms.
affinity: {}
# The tolerations of all pods except the node agent's.
tolerations: []
# Additional labels of all pods.
podLabels: {}
# Annotations of all pods.
podAnnotations: {}
# The PriorityClass of all pods except the node agent's.
priorityClassName: system-cluster-critical
# Creates the ResourceQuotas that GKE requires for pods with a system PriorityClass.
priorityClassQuota: true
# Creates a FlowSchema and a PriorityLevelConfiguration, so that the server's access reviews do not queue in kube-apiserver behind a burst of other
# requests. On GKE, the chart omits both. helm template cannot detect GKE, and needs platforms/gke.yaml for that.
flowSchema: true
# How long Drydock's pods that have no volume stay on a node that is not ready or unreachable, before they are replaced. Kubernetes' default is 300.
nodeFailureTolerationSeconds: 30

apiserver:
  # The number of servers. The default is 1 with rocksdb, and 3 with etcd. Each server needs its own node.
  replicas: null
  # The server's port, which the control plane must be able to reach. See docs/install/helm.md#managed-clusters.
  port: 8443
  # Runs the server in the host network. Enable this if the control plane cannot reach pod addresses.
  hostNetwork: false
  # The podManagementPolicy of the single server's StatefulSet. It cannot change after the installation. If empty, a new Helm release uses Parallel.
  # See docs/install/upgrade.md.
  podManagementPolicy: ""
  # Additional flags, each as --flag or --flag=value. See docs/reference/flags.md.
  extraArgs: []
  # Additional volumes of the pod.
  extraVolumes: []
  # The volumeMounts for extraVolumes.
  extraVolumeMounts: []
  # Additional init containers, such as a KMS plugin that runs as a sidecar with restartPolicy: Always.
  extraInitContainers: []
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # The server's resources. Keep the memory limit at four times the server's --storage-object-bytes-limit. See docs/reference/sizes.md#memory.
  resources:
    requests: {cpu: 200m, memory: 512Mi}
    limits: {memory: 6Gi}

controller:
  # The number of controllers. One replica is elected as the leader.
  replicas: 2
  # Keeps controller pods off nodes that another program is draining. required: a controller never starts on such a node. preferred: a controller
  # starts there only if no other node fits.
  avoidDrainedNodes: required
  # The controller's port for metrics and webhooks.
  port: 10258
  # Runs the controller in the host network. Enable this if you use one of its webhooks and the control plane cannot reach pod addresses. Each replica
  # then needs its own node.
  hostNetwork: false
  # Additional flags, each as --flag or --flag=value.
  extraArgs: []
  # Additional volumes of the pod.
  extraVolumes: []
  # The volumeMounts for extraVolumes.
  extraVolumeMounts: []
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # The controller's resources. For 15,000 pods or more, raise the memory request according to the table in docs/reference/sizes.md#cluster-size. Keep the memory
  # limit equal to the server's.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 6Gi}

installer:
  # The number of installers. They run on different nodes if the cluster has several.
  replicas: 2
  # While no server is available, the installer responds for Drydock's API, so that namespaces can still be deleted. See
  # docs/install/high-availability.md.
  standIn: true
  # The port of the stand-in, which the control plane must be able to reach. The default is apiserver.port.
  port: null
  # The installer's port for probes and metrics.
  healthPort: 8081
  # Enable together with apiserver.hostNetwork, and choose an installer.port that differs from apiserver.port. Each replica then needs its own node.
  hostNetwork: false
  # Additional flags, each as --flag or --flag=value.
  extraArgs: []
  # Replaces the top-level nodeSelector.
  nodeSelector: {}
  # Replaces the top-level affinity.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # The resources of the installer and of the uninstall hooks.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 512Mi}

# The node agent is a DaemonSet with access to the hosts. If you enable it, also enable at least one of staticPods, shutdown, reboot and sentinel. See
# docs/guides/node-agent.md.
nodeAgent:
  enabled: false
  # The agent's namespace. It must allow the Pod Security level privileged, and contain the Secrets of image.pullSecrets.
  namespace: drydock-node-agent
  # Creates the agent's namespace, and deletes that namespace when you uninstall.
  createNamespace: true
  # During a drain, stops the static pods that have the annotation evictionrequest.coordination.k8s.io/drain: "true".
  staticPods:
    enabled: false
    # The kubelet's staticPodPath.
    manifestDir: /etc/kubernetes/manifests
    # Static pods that the agent stops although their manifest has not opted in, each as NAMESPACE/NAME with the name from its manifest.
    controlPlanePods: []
  # Delays a node's shutdown until the node is drained, but no longer than logind's InhibitDelayMaxSec.
  shutdown:
    enabled: false
    # After a shutdown, returns the node to service once it has booted and is ready.
    completeAfterBoot: false
  # Reboots nodes for a NodeRollout with the action reboot.
  reboot:
    enabled: false
  # Labels a node as needing a reboot while the file sentinel.path exists on its host.
  sentinel:
    enabled: false
    # The path of the sentinel file on the host.
    path: /var/run/reboot-required
  # The host's D-Bus system socket, which shutdown and reboot use.
  dbusSocket: /run/dbus/system_bus_socket
  # The PriorityClass of the agent's pods.
  priorityClassName: system-node-critical
  # Additional flags, each as --flag or --flag=value.
  extraArgs: []
  # Additional volumes of the pod.
  extraVolumes: []
  # The volumeMounts for extraVolumes.
  extraVolumeMounts: []
  # The agent's nodeSelector. The agent ignores the top-level nodeSelector, and tolerates every taint.
  nodeSelector: {}
  # The agent's affinity. The agent ignores the top-level affinity. Unless you set a required node affinity here, the agent avoids Fargate and
  # virtual-kubelet nodes.
  affinity: {}
  # Added to the top-level podLabels.
  podLabels: {}
  # Added to the top-level podAnnotations.
  podAnnotations: {}
  # The resources of each pod.
  resources:
    requests: {cpu: 5m, memory: 20Mi}
    limits: {memory: 128Mi}
