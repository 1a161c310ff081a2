{{- $unready := .Values.surge.unreadyDelaySeconds }}
{{- $preempts := .Values.preemption.enabled }}
{{- if $unready }}
# Lets the controller take a surged pod out of its Services before the eviction. It also sets DisruptionTarget on a pod that it
# deletes after its hook.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [pods/status]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-unready
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- if or $unready $preempts }}
---
# RBAC cannot limit a permission to a part of the status, such as leaving out the pod's IP. Independent of admissionPolicies.enabled.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], scope: Namespaced, resources: [pods/status]}
  matchConditions:
  - name: controller
    expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:drydock-controller'
  variables:
  # As maps, so that fields of later Kubernetes versions are compared too.
  - {name: metadata, expression: '[dyn(oldObject.metadata), dyn(object.metadata)]'}
  - {name: status, expression: '[dyn(oldObject.status), dyn(object.status)]'}
  validations:
  - expression: >-
      variables.metadata.all(side, side.all(field, field == 'managedFields' || variables.metadata[0][?field] == variables.metadata[1][?field])) &&
      variables.status.all(side, side.all(field, field == 'conditions' || variables.status[0][?field] == variables.status[1][?field])) &&
      (
        object.status.?conditions.orValue([]).filter(one, one.type != 'DisruptionTarget' || one.status != 'True') ==
          oldObject.status.?conditions.orValue([]).filter(one, one.type != 'DisruptionTarget')
        {{- if $unready }} ||{{ end }}
      {{- if $unready }}
      object.status.?conditions.orValue([]).filter(one, one.type != 'Ready' || one.status != 'False') ==
        oldObject.status.?conditions.orValue([]).filter(one, one.type != 'Ready')
      {{- end }}
      )
    reason: Forbidden
    message: drydock-controller may only set a pod's condition {{ if $unready }}Ready to False, or {{ end }}DisruptionTarget to True
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-controller-unready
  validationActions: [Deny]
{{- end }}
