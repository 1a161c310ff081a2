{{- if .Values.admissionPolicies.enabled }}
# Warns whoever uncordons a node that Drydock will cordon again.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-uncordon
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], scope: Cluster, resources: [nodes]}
  matchConditions:
  - name: uncordons
    expression: oldObject.spec.?unschedulable.orValue(false) && !object.spec.?unschedulable.orValue(false)
  variables:
  # Drydock removes this record in the write that uncordons, so its own writes pass.
  - name: record
    expression: object.metadata.?annotations[?'nodemaintenance.coordination.k8s.io/status'].orValue('')
  validations:
  - expression: variables.record == '' || variables.record.contains('"completeOnUncordon":true')
    messageExpression: >-
      'node ' + object.metadata.name + ' is under maintenance, and uncordoning does not end that. Run: kubectl drydock ' +
      (variables.record.contains('"vanished":') ? 'release ' : 'complete ') + object.metadata.name
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-uncordon
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-uncordon
  validationActions: [Warn]
{{- end }}
