{{/* Compares the values for Drydock's data volumes with the cluster. Under helm template, lookup finds nothing. */}}

{{/* A quantity as a number of bytes, since Kubernetes stores 1.5Gi as 1536Mi. Empty if its notation is unknown. */}}
{{- define "drydock.bytes" -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 }}
{{- $number := regexFind "^[0-9.]+" (toString .) }}
{{- with get $units (trimPrefix $number (toString .)) }}{{ mulf $number . | ceil | int64 }}{{ end }}
{{- end }}

{{/* Takes (list ROOT STATEFULSET SIZE-KEY SIZE). Fails if the values contradict the live claim template, which is immutable.
Kubernetes would reject the StatefulSet only after Helm has changed the other workloads. */}}
{{- define "drydock.validateClaimTemplate" -}}
{{- $root := index . 0 }}
{{- $name := index . 1 }}
{{- $sizeKey := index . 2 }}
{{- $size := index . 3 }}
{{- $storage := $root.Values.storage }}
{{- range lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name | dig "spec" "volumeClaimTemplates" list }}
  {{- if eq .metadata.name "data" }}
    {{- $keep := list }}
    {{- $advice := list }}
    {{- $class := .spec.storageClassName | default "" }}
    {{- if ne $class $storage.className }}
      {{- $keep = append $keep (printf "storage.className=%s" ($class | default "\"\"")) }}
    {{- end }}
    {{- if ne (first .spec.accessModes) $storage.accessMode }}
      {{- $keep = append $keep (printf "storage.accessMode=%s" (first .spec.accessModes)) }}
    {{- end }}
    {{- if $keep }}
      {{- $steps := ternary "docs/operations/backup-restore.md#etcds-volumes" "docs/operations/backup-restore.md#change-the-storageclass" (eq $name "drydock-etcd") }}
      {{- $advice = append $advice (printf "To change the class or the access mode, see %s" $steps) }}
    {{- end }}
    {{- $bytes := include "drydock.bytes" .spec.resources.requests.storage }}
    {{- if and $bytes (ne $bytes (include "drydock.bytes" $size)) }}
      {{- $keep = append $keep (printf "%s=%v" $sizeKey .spec.resources.requests.storage) }}
      {{- $advice = append $advice (printf "For more room, expand each claim data-%s-N instead: see docs/operations/backup-restore.md#expand-the-volume" $name) }}
    {{- end }}
    {{- if $keep }}
      {{- fail (printf "the volume claim template of the StatefulSet %s cannot change, so nothing was changed: keep it with --set %s\n%s" $name (join "," $keep) (join "\n" $advice)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes (list ROOT CLAIM SIZE). A warning for the notes, if the claim exists already and is not what the values ask for. */}}
{{- define "drydock.keptClaimWarning" -}}
{{- $root := index . 0 }}
{{- $name := index . 1 }}
{{- $size := index . 2 }}
{{- with (lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace $name).spec }}
  {{- $class := .storageClassName | default "" }}
  {{- $wanted := compact (list $root.Values.storage.className) }}
  {{- if and (not $wanted) $root.Release.IsInstall }}
    {{- range (lookup "storage.k8s.io/v1" "StorageClass" "" "").items }}
      {{- if eq (dig "metadata" "annotations" "storageclass.kubernetes.io/is-default-class" "" .) "true" }}
        {{- $wanted = append $wanted .metadata.name }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if and $wanted (not (has $class $wanted)) }}

WARNING: The existing claim {{ $name }} keeps its StorageClass {{ quote $class }}, and does not get {{ join " or " $wanted }}. See {{ ternary "docs/operations/backup-restore.md#etcds-volumes" "docs/operations/backup-restore.md#change-the-storageclass" (contains "etcd" $name) }}
  {{- end }}
  {{- $bytes := include "drydock.bytes" .resources.requests.storage }}
  {{- if and $bytes (lt (int64 $bytes) (include "drydock.bytes" $size | int64)) }}

WARNING: The existing claim {{ $name }} keeps its size {{ .resources.requests.storage }}, and does not get {{ $size }}. See docs/operations/backup-restore.md#expand-the-volume
  {{- end }}
{{- end }}
{{- end }}
