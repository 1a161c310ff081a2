# drydock-installer keeps the certificates, and registers the APIServices once a server is ready. It is ready when they are
# available and no old controller runs, so waiting for it means waiting until Drydock is usable, with its new settings.
# The checksum replaces its pods whenever those of the controller are replaced.
{{- $checksum := include (print .Template.BasePath "/controller/deployment.yaml") . | sha256sum }}
{{- $installer := mergeOverwrite (deepCopy .Values.installer) (dict "podAnnotations" (dict "checksum/controller" $checksum)) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drydock-installer
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "drydock.labels" (list . "drydock-installer") }}
  annotations: {evictionrequest.coordination.k8s.io/surge: "false", downscaler/exclude: "true"}
spec:
  replicas: {{ .Values.installer.replicas }}
  {{- if .Values.installer.hostNetwork }}
  strategy:
    # An additional pod would need a further node on which the ports are free.
    rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
  {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-installer}
  template:
    metadata:
      {{- include "drydock.podMetadata" (list . $installer (include "drydock.labels" (list . "drydock-installer"))) | nindent 6 }}
    spec:
      serviceAccountName: drydock-installer
      {{- include "drydock.pod" (dict "root" . "component" .Values.installer "stateless" true "avoidDrainedNodes" "preferred") | nindent 6 }}
      # The stand-in must outlast any one node. Nodes that are cordoned or down do not count, so no pod stays Pending for this.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        nodeTaintsPolicy: Honor
        matchLabelKeys: [pod-template-hash]
        labelSelector:
          matchLabels: {app.kubernetes.io/name: drydock-installer}
      containers:
      - name: drydock-installer
        image: {{ include "drydock.image" (list . "drydock-controller") }}
        command: [drydock-installer]
        args:
        - run
        - --namespace={{ .Release.Namespace }}
        - --certificates={{ eq .Values.certificates.mode "self-managed" | ternary "self-managed" "external" }}
        {{- with .Values.certificates.lifetime }}
        - --certificate-lifetime={{ . }}
        {{- end }}
        {{- with .Values.certificates.caLifetime }}
        - --ca-lifetime={{ . }}
        {{- end }}
        {{- if include "drydock.webhooks" . }}
        - --bridge
        {{- end }}
        {{- if include "drydock.ownEtcd" . }}
        - --etcd-members={{ .Values.etcd.members }}
        {{- end }}
        - --owner-cluster-role=drydock-installer
        {{- if .Values.installer.standIn }}
        - --stand-in-port={{ include "drydock.standInPort" . }}
        {{- end }}
        - --health-port={{ .Values.installer.healthPort }}
        {{- with .Values.installer.extraArgs }}{{ toYaml . | nindent 8 }}{{ end }}
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        ports:
        - {name: health, containerPort: {{ .Values.installer.healthPort }}}
        {{- if .Values.installer.standIn }}
        - {name: stand-in, containerPort: {{ include "drydock.standInPort" . }}}
        {{- end }}
        livenessProbe:
          httpGet: {path: /livez, port: health}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: health}
          periodSeconds: 2
          timeoutSeconds: 5
        {{- include "drydock.container" (list . .Values.installer) | nindent 8 }}
