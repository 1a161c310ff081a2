{{- with .Values.admissionPolicies }}
{{- if .enabled }}
{{- /* White space, quotes and invisible characters, as in machinery/src/interceptors/annotation.rs. */}}
{{- $padding := `\s\v\pZ\x85\x22\x27\x{200b}\x{feff}` }}
# Reports faulty interceptor annotations when a workload is applied.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-interceptor-annotations
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Ignore
  matchConstraints:
    # Defaults are spelled out because server-side apply treats this field as atomic.
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [pods, replicationcontrollers]}
    - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [deployments, statefulsets, daemonsets, replicasets]}
    - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [jobs, cronjobs]}
  matchConditions:
  # A controller must be able to replace pods, whatever its template says.
  - name: not-from-a-template
    expression: >-
      (request.kind.kind == 'Pod' && request.operation == 'UPDATE') ||
      !object.metadata.?ownerReferences.orValue([]).exists(owner, owner.?controller.orValue(false))
  variables:
  # The pod's annotations after and before the write.
  - name: states
    expression: >-
      [dyn(object), dyn(oldObject)].map(o, o == null ? dyn({}) :
      (request.kind.kind == 'Pod' ? o : request.kind.kind == 'CronJob' ? o.spec.jobTemplate.spec.template : o.spec.template)
      .?metadata.?annotations.orValue({}))
  - name: pod
    expression: variables.states[0]
  # An existing fault never blocks another change.
  - name: changed
    expression: variables.pod.filter(k, !(k in variables.states[1]) || variables.states[1][k] != variables.pod[k])
  - name: listKey
    expression: "'evictionrequest.coordination.k8s.io/interceptors'"
  - name: priorityKey
    expression: "'^(interceptor[.]evictionrequest|evacuation)[.]coordination[.]k8s[.]io/priority_'"
  - name: misspelled
    expression: >-
      variables.changed.filter(k, k != variables.listKey && k.matches(
      '(?i)^[^/]*((evict|evacuat|intercept|coordination)[^/]*(k8s|kubernetes)[.]io|requests?[.]coordination[^/]*)[/.](eviction[-_]?)?(in[a-z]*[cp]|pr[io]{2})|^interceptors?[.]evictionrequest[.]coordination[.]k8s[.]io/'
      ) && !k.matches(variables.priorityKey))
  - name: prioritized
    expression: variables.changed.filter(k, k.contains('/priority_') && k.matches(variables.priorityKey))
  - name: names
    expression: >-
      (variables.listKey in variables.changed ? string(variables.pod[variables.listKey]) : '')
      .findAll(r'[^{{ $padding }},;\[\]{}]+').filter(word, !(word in ['-', 'name', ':', 'name:'])) +
      variables.prioritized.map(k, k.split('/priority_')[1])
  # All names of the pod, changed or not, with repetitions. Like the controller, the count leaves out two built-in ones.
  - name: declared
    expression: >-
      size(variables.names) == 0 ? [] :
      ((variables.listKey in variables.pod ? string(variables.pod[variables.listKey]) : '')
      .findAll(r'[^{{ $padding }},;\[\]{}]+') +
      variables.pod.filter(k, k.matches(variables.priorityKey)).map(k, k.split('/priority_')[1]))
      .filter(word, !(word in ['-', 'name', ':', 'name:', 'imperative-eviction.k8s.io', 'daemonset.apps.k8s.io']))
  - name: invalidNames
    expression: >-
      variables.names.filter(name, size(name) > 253 || name.matches('^([^/]+[.])?hook[.]drydock$') || !(name.contains('/') ?
      name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/[-A-Za-z0-9/._~%!$&()*+=:]+$') :
      name.matches('^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?([.][a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)+$')) ||
      (name.matches('^([^/]*[.])?(k8s|kubernetes)[.]io(/|$)') && !(name in {{ toJson (.allowedReservedNames | default list) }}) && !name.matches(
      '^((daemonset|deployment|replicaset|statefulset)[.]apps|horizontalpodautoscaler[.]autoscaling|descheduler([.]sigs)?|imperative-eviction|kubelet|nodemaintenance)[.]k8s[.]io$')))
  - name: padding
    expression: r'[{{ $padding }}]*'
  # In the next two patterns, _ stands for padding.
  - name: controllers
    expression: >-
      variables.pod.filter(k, k.matches(variables.priorityKey) &&
      variables.pod[k].matches('(?i)^_[+]?0*10000_/_controller_$'.replace('_', variables.padding)))
  - name: invalidPriorities
    expression: >-
      variables.prioritized.filter(k, k in variables.controllers ?
      variables.controllers.exists(other, other.split('/')[1] != k.split('/')[1]) :
      !variables.pod[k].matches('^_[+]?0*([0-9]{1,5}|100000)_(/|$)'.replace('_', variables.padding)) ||
      variables.pod[k].matches('(?i)^_[+]?0*10000_(/|$)|^[^/]*/_(controller)?_$'.replace('_', variables.padding)))
  - name: misplaced
    expression: >-
      object.metadata.?annotations.orValue({}).filter(k, !(k in variables.pod) &&
      (k == variables.listKey || k.matches(variables.priorityKey)) &&
      (oldObject == null || !(k in oldObject.metadata.?annotations.orValue({}))))
  validations:
  - expression: size(variables.misspelled) == 0
    messageExpression: >-
      'unknown annotation ' + string(variables.misspelled[0]) + ': use ' + variables.listKey +
      ' or interceptor.evictionrequest.coordination.k8s.io/priority_NAME'
  - expression: size(variables.invalidNames) == 0
    message: an annotation has an invalid interceptor name
    messageExpression: >-
      strings.quote(variables.invalidNames[0]) + ' is not a valid interceptor name: use a lowercase name such as
      backup.example.com; k8s.io, kubernetes.io and hook.drydock are reserved'
  # Kubernetes 1.32 has no distinct(), so a name that occurs n times counts as 1/n each time.
  - expression: >-
      size(variables.declared) <= 15 || (size(variables.declared) <= 100 &&
      variables.declared.map(name, 1.0 / double(size(variables.declared.filter(other, other == name)))).sum() < 15.5)
    message: the annotations declare more than 15 interceptors, so every EvictionRequest of the pod would be canceled
  - expression: size(variables.invalidPriorities) == 0
    messageExpression: >-
      'annotation ' + string(variables.invalidPriorities[0]) + ' must be PRIORITY or PRIORITY/ROLE, with an integer from 0 to 100000;
      10000 and the role controller go together, for one interceptor only'
  - expression: size(variables.misplaced) == 0
    messageExpression: "'annotation ' + string(variables.misplaced[0]) + ' has no effect here: move it to the pod template'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-interceptor-annotations
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-interceptor-annotations
  validationActions: [{{ if .denyFaultyAnnotations }}Deny{{ else }}Warn{{ end }}]
{{- end }}
{{- end }}
