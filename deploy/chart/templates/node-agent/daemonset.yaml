{{- if .Values.nodeAgent.enabled }}
{{- $agent := .Values.nodeAgent }}
{{- $usesBus := or $agent.shutdown.enabled $agent.reboot.enabled }}
{{- if $agent.createNamespace }}
# Host paths need the Pod Security level privileged.
apiVersion: v1
kind: Namespace
metadata:
  name: {{ quote $agent.namespace }}
  labels: {app.kubernetes.io/part-of: drydock, pod-security.kubernetes.io/enforce: privileged}
---
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: drydock-node-agent
  namespace: {{ quote $agent.namespace }}
  labels: {{ include "drydock.labels" (list . "drydock-node-agent") }}
  annotations: {downscaler/exclude: "true"}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-node-agent}
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  template:
    metadata:
      {{- include "drydock.podMetadata" (list . $agent (include "drydock.labels" (list . "drydock-node-agent"))) | nindent 6 }}
    spec:
      serviceAccountName: drydock-node-agent
      priorityClassName: {{ quote $agent.priorityClassName }}
      enableServiceLinks: false
      {{- include "drydock.nodeSelector" (list . $agent.nodeSelector) | nindent 6 }}
      {{- /* Fargate and virtual-kubelet nodes run no DaemonSet pod. */}}
      {{- $fargate := dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate") }}
      {{- $virtual := dict "key" "type" "operator" "NotIn" "values" (list "virtual-kubelet") }}
      {{- $required := dict "nodeSelectorTerms" (list (dict "matchExpressions" (list $fargate $virtual))) }}
      {{- $default := dict "nodeAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" $required) }}
      affinity: {{- merge (deepCopy ($agent.affinity | default dict)) $default | toYaml | nindent 8 }}
      # A drain leaves the pod of a DaemonSet alone if it tolerates the drain taint.
      tolerations:
      - operator: Exists
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
      {{- range . }}
      - name: {{ quote . }}
      {{- end }}
      {{- end }}
      securityContext:
        {{- if or $usesBus $agent.staticPods.enabled }}
        # logind obeys only root, and only root can use a capability.
        runAsUser: 0
        {{- else }}
        runAsNonRoot: true
        runAsUser: 65532
        {{- end }}
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        # SELinux keeps other types from the host's files.
        seLinuxOptions: {type: spc_t}
        {{- if $usesBus }}
        # Under the default profile, the bus rejects a container's messages.
        appArmorProfile: {type: Unconfined}
        {{- end }}
      containers:
      - name: drydock-node-agent
        image: {{ include "drydock.image" (list . "drydock-node-agent") }}
        args:
        - --node-name=$(NODE_NAME)
        - --pod={{ $agent.namespace }}/$(POD_NAME)
        {{- if $agent.staticPods.enabled }}
        - --static-pod-dir=/host/manifests
        {{- range $agent.staticPods.controlPlanePods }}
        - --stop-control-plane-pod={{ . }}
        {{- end }}
        {{- end }}
        {{- if $agent.shutdown.enabled }}
        - --shutdown
        {{- if $agent.shutdown.completeAfterBoot }}
        - --complete-after-boot
        {{- end }}
        {{- end }}
        {{- if $agent.reboot.enabled }}
        - --reboot
        {{- end }}
        {{- if $usesBus }}
        - --dbus-socket=/host/dbus/{{ base $agent.dbusSocket }}
        {{- end }}
        {{- if $agent.sentinel.enabled }}
        - --sentinel-file=/host/sentinel/{{ base $agent.sentinel.path }}
        {{- end }}
        {{- with $agent.extraArgs }}{{ toYaml . | nindent 8 }}{{ end }}
        env:
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- if $agent.staticPods.enabled }}
        {{- /* Some installers, such as Kubespray, give the manifest directory to another user. */}}
        {{- include "drydock.container" (list . $agent "DAC_OVERRIDE") | nindent 8 }}
        {{- else }}
        {{- include "drydock.container" (list . $agent) | nindent 8 }}
        {{- end }}
        volumeMounts:
        {{- if $agent.staticPods.enabled }}
        - {name: manifests, mountPath: /host/manifests}
        {{- end }}
        {{- if $usesBus }}
        - {name: dbus, mountPath: /host/dbus, readOnly: true}
        {{- end }}
        {{- if $agent.sentinel.enabled }}
        - {name: sentinel, mountPath: /host/sentinel, readOnly: true}
        {{- end }}
        {{- with $agent.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
      # Directories, since the socket and the sentinel file come and go. A missing one is created, so that the agent starts, performs
      # its other duties and logs why this one is unavailable.
      volumes:
      {{- if $agent.staticPods.enabled }}
      - name: manifests
        hostPath: {path: {{ quote $agent.staticPods.manifestDir }}, type: DirectoryOrCreate}
      {{- end }}
      {{- if $usesBus }}
      - name: dbus
        hostPath: {path: {{ dir $agent.dbusSocket | quote }}, type: DirectoryOrCreate}
      {{- end }}
      {{- if $agent.sentinel.enabled }}
      - name: sentinel
        hostPath: {path: {{ dir $agent.sentinel.path | quote }}, type: DirectoryOrCreate}
      {{- end }}
      {{- with $agent.extraVolumes }}{{ toYaml . | nindent 6 }}{{ end }}
{{- end }}
