{{- if .Values.nodeAgent.enabled }}
# RBAC cannot limit an agent to its own Node, nor to a part of it. Independent of admissionPolicies.enabled.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-node-agent
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], scope: Cluster, resources: [nodes, nodes/status]}
  matchConditions:
  - name: agent
    expression: request.userInfo.username == 'system:serviceaccount:{{ .Values.nodeAgent.namespace }}:drydock-node-agent'
  variables:
  - name: ownKeys
    expression: >-
      {'labels': ['nodemaintenance.coordination.k8s.io/reboot-required'],
       'annotations': ['nodemaintenance.coordination.k8s.io/agent', 'nodemaintenance.coordination.k8s.io/agent-pod',
                       'nodemaintenance.coordination.k8s.io/agent-static-pods', 'nodemaintenance.coordination.k8s.io/agent-boot',
                       'nodemaintenance.coordination.k8s.io/agent-reboot-blocked']}
  # As maps, so that fields of later Kubernetes versions are compared too.
  - {name: metadata, expression: '[dyn(oldObject.metadata), dyn(object.metadata)]'}
  - {name: status, expression: '[dyn(oldObject.status), dyn(object.status)]'}
  validations:
  - expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'].orValue([]) == [object.metadata.name]
    reason: Forbidden
    message: a node agent may change only the Node that its token is bound to
  - expression: >-
      object.spec == oldObject.spec &&
      variables.metadata.all(side, side.all(field, field in ['labels', 'annotations', 'managedFields'] ||
        variables.metadata[0][?field] == variables.metadata[1][?field])) &&
      variables.ownKeys.all(field, variables.metadata.all(side, side[?field].orValue({}).all(key, key in variables.ownKeys[field] ||
        variables.metadata[0][?field][?key] == variables.metadata[1][?field][?key])))
    reason: Forbidden
    message: a node agent may change only its own label and annotations
  - expression: >-
      variables.status.all(side, side.all(field, field == 'conditions' || variables.status[0][?field] == variables.status[1][?field])) &&
      object.status.?conditions.orValue([]).filter(one, one.type != 'GracefulNodeShutdownInProgress') ==
        oldObject.status.?conditions.orValue([]).filter(one, one.type != 'GracefulNodeShutdownInProgress')
    reason: Forbidden
    message: a node agent may change only the condition GracefulNodeShutdownInProgress
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-node-agent
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-node-agent
  validationActions: [Deny]
{{- end }}
