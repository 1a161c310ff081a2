# Generated from deploy/chart by deploy/generate.sh.
# RBAC cannot limit what a write contains. Without this policy, the token of the controller or of the installer would be enough to
# take over the cluster. It matches no other user, and is independent of admissionPolicies.enabled.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-accounts
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], scope: Namespaced, resources: [pods]}
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [secrets]}
    - {apiGroups: [apiregistration.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Cluster, resources: [apiservices]}
    - apiGroups: [admissionregistration.k8s.io]
      apiVersions: [v1]
      operations: [UPDATE]
      scope: Cluster
      resources: [validatingwebhookconfigurations, mutatingwebhookconfigurations]
  matchConditions:
  - name: ours
    expression: request.userInfo.username in ['system:serviceaccount:drydock-system:drydock-controller', 'system:serviceaccount:drydock-system:drydock-installer']
  variables:
  - {name: resource, expression: request.resource.resource}
  # As maps, so that fields of later Kubernetes versions are compared too.
  - {name: new, expression: dyn(object)}
  - {name: old, expression: dyn(oldObject)}
  validations:
  - expression: >-
      variables.resource != 'pods' || [variables.old.spec, variables.new.spec].all(side, side.all(field,
        field in ['tolerations', 'schedulingGates'] || variables.old.spec[?field] == variables.new.spec[?field]))
    reason: Forbidden
    message: Drydock may change only a pod's tolerations and scheduling gates, so a mutating webhook has probably changed the spec; limit that webhook to CREATE
  - expression: variables.resource != 'secrets' || variables.new.type != 'kubernetes.io/service-account-token'
    reason: Forbidden
    message: Drydock may not ask for the token of a service account
  - expression: >-
      variables.resource != 'apiservices' || (variables.new.spec.service.namespace == 'drydock-system'
        && variables.new.spec.service.name in ['drydock-apiserver', 'drydock-stand-in'])
    reason: Forbidden
    message: Drydock may point its APIServices only at its own Services
  - expression: >-
      !variables.resource.endsWith('webhookconfigurations') || variables.new.?webhooks.orValue([]).all(hook,
        variables.old.webhooks.exists(was,
          [hook, was].all(side, side.all(field, field == 'clientConfig' || hook[?field] == was[?field]))
          && !has(hook.clientConfig.url)
          && ['namespace', 'name', 'port'].all(field, hook.clientConfig.service[?field] == was.clientConfig.service[?field])))
    reason: Forbidden
    message: Drydock may change only the caBundle and the path of its webhooks
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-accounts
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-accounts
  validationActions: [Deny]
