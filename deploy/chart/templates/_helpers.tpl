{{/* Object names are fixed: APIServices are cluster-wide, so a cluster has one release. */}}

{{- define "drydock.tag" -}}
{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* Takes (list ROOT NAME). */}}
{{- define "drydock.image" -}}
{{- $image := (first .).Values.image }}
{{- $digest := get ($image.digests | default dict) (last . | trimPrefix "drydock-" | replace "node-agent" "nodeAgent") -}}
{{ printf "%s/%s:%s@%s" $image.registry (last .) (include "drydock.tag" (first .)) $digest | trimPrefix "/" | trimSuffix "@" | quote }}
{{- end }}

{{/* Takes (list ROOT NAME). */}}
{{- define "drydock.labels" -}}
{{- $version := include "drydock.tag" (first .) | trunc 63 | trimAll "-_." -}}
{app.kubernetes.io/name: {{ last . }}, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: {{ quote $version }}}
{{- end }}

{{/* The labels and annotations of a pod. Takes (list ROOT COMPONENT-VALUES OWN-LABELS). */}}
{{- define "drydock.podMetadata" -}}
{{- $values := (first .).Values }}
{{- $component := index . 1 }}
{{- $labels := mergeOverwrite (dict) ($values.podLabels | default dict) ($component.podLabels | default dict) }}
{{- range $key, $_ := pick $labels "app.kubernetes.io/name" "app.kubernetes.io/part-of" "app.kubernetes.io/version" "installer.drydock.local/stand-in" }}
{{- fail (printf "podLabels may not have %s: Drydock finds its pods by it" $key) }}
{{- end -}}
labels: {{ if $labels }}{{ mergeOverwrite $labels (last . | fromYaml) | toJson }}{{ else }}{{ last . }}{{ end }}
{{- with mergeOverwrite (dict) ($values.podAnnotations | default dict) ($component.podAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* A pod's affinity: both the user's and Drydock's own must hold. Takes (list USERS OWN). */}}
{{- define "drydock.affinity" -}}
{{- $all := first . | default dict | deepCopy }}
{{- range $kind, $own := last . }}
  {{- $rules := get $all $kind | default dict }}
  {{- range $when, $terms := $own }}
    {{- $users := get $rules $when }}
    {{- if kindIs "slice" $terms }}
      {{- $terms = concat $terms ($users | default list) }}
    {{- else if ($users | default dict).nodeSelectorTerms }}
      {{- /* Node selector terms are alternatives, so each of the user's is combined with each of Drydock's. */}}
      {{- $combined := list }}
      {{- range $term := $terms.nodeSelectorTerms }}
        {{- range $users.nodeSelectorTerms }}
          {{- $expressions := concat $term.matchExpressions (.matchExpressions | default list) }}
          {{- $combined = append $combined (merge (dict "matchExpressions" $expressions) .) }}
        {{- end }}
      {{- end }}
      {{- $terms = dict "nodeSelectorTerms" $combined }}
    {{- end }}
    {{- $_ := set $rules $when $terms }}
  {{- end }}
  {{- $_ := set $all $kind $rules }}
{{- end }}
{{- with $all }}affinity: {{- toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{/* Drydock's own affinity. Takes the dict of drydock.pod. */}}
{{- define "drydock.ownAffinity" -}}
{{- $held := "nodemaintenance.coordination.k8s.io/held" }}
{{- $cordoned := "evictionrequest.coordination.k8s.io/cordoned" }}
{{- /* A cordon keeps the other pods away only until the controller adds tolerations to them. */}}
{{- if .avoidDrainedNodes }}
nodeAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
  - weight: 100
    preference:
      matchExpressions:
      {{- if .onDrainedNodes }}
      - {key: {{ $held }}, operator: DoesNotExist}
      {{- end }}
      - {key: {{ $cordoned }}, operator: DoesNotExist}
  {{- if eq .avoidDrainedNodes "required" }}
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
    - matchExpressions: [{key: {{ $cordoned }}, operator: DoesNotExist}]
    - matchExpressions: [{key: {{ $held }}, operator: Exists}]
  {{- end }}
{{- end }}
{{- with .onePerNode }}
podAntiAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
  - topologyKey: kubernetes.io/hostname
    labelSelector:
      matchLabels: {app.kubernetes.io/name: {{ . }}}
      {{- /* After a rollback, the scheduler would try the single server's pod again only five minutes after these have gone. */}}
      {{- if $.stateless }}
      matchExpressions: [{key: statefulset.kubernetes.io/pod-name, operator: DoesNotExist}]
      {{- end }}
{{- end }}
{{- end }}

{{/* Keeps a pod on nodes that can run the images. Takes (list ROOT NODE-SELECTOR). */}}
{{- define "drydock.nodeSelector" -}}
{{- $platform := dict "kubernetes.io/os" "linux" }}
{{- with (first .).Values.image.architecture }}{{ $_ := set $platform "kubernetes.io/arch" . }}{{ end -}}
nodeSelector: {{- toYaml (merge (dict) (last .) $platform) | nindent 2 }}
{{- end }}

{{- define "drydock.standInPort" }}{{ .Values.installer.port | default .Values.apiserver.port }}{{ end }}

{{/* What all pod specs share. Takes a dict: root, component (its values), and the options stateless, onDrainedNodes (it must run
when every node is under maintenance), avoidDrainedNodes (preferred or required) and onePerNode (its name). */}}
{{- define "drydock.pod" -}}
{{- $values := .root.Values -}}
priorityClassName: {{ quote $values.priorityClassName }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
{{- range . }}
- name: {{ quote . }}
{{- end }}
{{- end }}
{{- if .component.hostNetwork }}
hostNetwork: true
dnsPolicy: ClusterFirstWithHostNet
{{- end }}
{{ include "drydock.nodeSelector" (list .root (.component.nodeSelector | default $values.nodeSelector)) }}
{{- if or $values.tolerations .stateless .onDrainedNodes }}
tolerations:
{{- with $values.tolerations }}{{ toYaml . | nindent 0 }}{{ end }}
{{- if .stateless }}
{{- range list "not-ready" "unreachable" }}
- {key: node.kubernetes.io/{{ . }}, operator: Exists, effect: NoExecute, tolerationSeconds: {{ int $values.nodeFailureTolerationSeconds }}}
{{- end }}
{{- end }}
{{- if .onDrainedNodes }}
- {key: node.kubernetes.io/unschedulable, operator: Exists, effect: NoSchedule}
- {key: nodemaintenance.coordination.k8s.io/drain, operator: Exists, effect: NoSchedule}
# The taint of a rollout's pending nodes would outweigh the affinity, and send the pod back to the node that is drained.
- {key: noderollout.coordination.k8s.io/pending, operator: Exists, effect: PreferNoSchedule}
{{- end }}
{{- end }}
{{- with include "drydock.affinity" (list (.component.affinity | default $values.affinity) (include "drydock.ownAffinity" . | fromYaml)) }}
{{ . }}
{{- end }}
{{- end }}

{{/* What all containers share. Takes (list ROOT COMPONENT-VALUES [CAPABILITY...]). */}}
{{- define "drydock.container" -}}
imagePullPolicy: {{ (first .).Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{- toYaml (index . 1).resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]{{ with slice . 2 }}, add: {{ toJson . }}{{ end }}}
{{- end }}

{{/* Takes (list ROOT SIZE). A claim template is immutable: any change here, even a label, breaks upgrades. */}}
{{- define "drydock.dataClaim" -}}
{{- $storage := (first .).Values.storage -}}
persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
volumeClaimTemplates:
- metadata:
    name: data
  spec:
    accessModes: [{{ $storage.accessMode }}]
    {{- with $storage.className }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: {storage: {{ last . }}}
{{- end }}

{{/* The mode of the eviction bridge: all or drains. Empty if it is off. */}}
{{- define "drydock.bridge" -}}
{{ if has .Values.bridge.mode (list "all" "drains") }}{{ .Values.bridge.mode }}{{ end }}
{{- end }}

{{/* The namespaces whose evictions the bridge never sees, as JSON. */}}
{{- define "drydock.excludedNamespaces" -}}
{{ append .Values.bridge.excludedNamespaces .Release.Namespace | uniq | toJson }}
{{- end }}

{{/* Where the leader tests the bridge: a namespace that every cluster has, and that is not excluded. Empty if the test is off. */}}
{{- define "drydock.selfTestNamespace" -}}
{{- $namespaces := list "default" "kube-public" "kube-node-lease" "kube-system" }}
{{- range include "drydock.excludedNamespaces" . | fromJsonArray }}{{ $namespaces = without $namespaces . }}{{ end }}
{{- if and $namespaces .Values.bridge.selfTest }}{{ first $namespaces }}{{ end }}
{{- end }}

{{/* Not empty if the controller serves a webhook, for which it needs a Service and a serving certificate. */}}
{{- define "drydock.webhooks" -}}
{{ if or (include "drydock.bridge" .) .Values.daemonSetGate.enabled .Values.preemption.enabled }}true{{ end }}
{{- end }}

{{/* Not empty if the server is the StatefulSet with a volume, and not the Deployment. */}}
{{- define "drydock.hasServerVolume" -}}
{{ if or (eq .Values.storage.backend "rocksdb") .Values.storage.migrate }}true{{ end }}
{{- end }}

{{/* Not empty if the pods of this workload migrate to etcd. */}}
{{- define "drydock.migrates" -}}
{{ range dig "spec" "template" "spec" "initContainers" list . }}{{ if eq .name "migrate" }}true{{ end }}{{ end }}
{{- end }}

{{/* Not empty if the chart runs etcd. */}}
{{- define "drydock.ownEtcd" -}}
{{ if and (eq .Values.storage.backend "etcd") (not .Values.etcd.endpoints) }}true{{ end }}
{{- end }}

{{/* The DNS names of the chart's etcd members, as a JSON array. */}}
{{- define "drydock.etcdHosts" -}}
{{- $hosts := list }}
{{- range until (int .Values.etcd.members) }}
{{- $hosts = append $hosts (printf "drydock-etcd-%d.drydock-etcd.%s.svc" . $.Release.Namespace) }}
{{- end }}
{{- toJson $hosts }}
{{- end }}

{{- define "drydock.etcdEndpoints" -}}
{{- $own := list }}
{{- range include "drydock.etcdHosts" . | fromJsonArray }}
{{- $own = append $own (printf "https://%s:2379" .) }}
{{- end }}
{{- .Values.etcd.endpoints | default $own | join "," }}
{{- end }}

{{/* The egress rules of a pod that calls kube-apiserver. */}}
{{- define "drydock.toControlPlane" }}
  # kube-apiserver, before or after the translation of the Service's address.
  - ports:
    {{- range .Values.networkPolicy.controlPlane.ports }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
  # DNS, since some platforms give pods a name for kube-apiserver.
  - ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
{{- end }}

{{/* The NetworkPolicy of a pod that only calls kube-apiserver. Takes (list ROOT NAMESPACE WORKLOAD). */}}
{{- define "drydock.clientPolicy" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ last . }}
  namespace: {{ index . 1 | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: {{ last . }}}
  policyTypes: [Egress]
  egress:
  {{- include "drydock.toControlPlane" (first .) }}
{{- end }}

{{/* An ingress rule, or none: a rule without peers would allow everyone. Takes (list ROOT PORT). */}}
{{- define "drydock.fromControlPlane" -}}
{{- $from := (first .).Values.networkPolicy.controlPlane }}
{{- if or $from.cidrs $from.konnectivity }}
  # kube-apiserver, directly or through konnectivity agents.
  - from:
    {{- range $from.cidrs }}
    - ipBlock: {cidr: {{ quote . }}}
    {{- end }}
    {{- if $from.konnectivity }}
    {{- range list "k8s-app" "app" }}
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: kube-system}
      podSelector:
        matchLabels: { {{- . }}: konnectivity-agent}
    {{- end }}
    {{- end }}
    ports:
    - {protocol: TCP, port: {{ last . }}}
{{- end }}
{{- end }}

{{/* The same for Cilium, as a document of its own. Takes (list ROOT WORKLOAD PORT). */}}
{{- define "drydock.ciliumFromControlPlane" -}}
{{- if (first .).Values.networkPolicy.controlPlane.cilium }}
---
# Cilium matches no ipBlock against nodes. A tunnelled call of kube-apiserver has the identity of its node.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata:
  name: {{ index . 1 }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  endpointSelector:
    matchLabels: {app.kubernetes.io/name: {{ index . 1 }}}
  ingress:
  - fromEntities: [kube-apiserver, host, remote-node]
    toPorts:
    - ports:
      - {protocol: TCP, port: {{ quote (last .) }}}
{{- end }}
{{- end }}
