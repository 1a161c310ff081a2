# Invalid changes by table. `change` is merged into a valid object; `causes` are the causes of the 422, word by word,
# as `field: message`. $TARGET, $NAMES, $SUBDOMAIN and $REQUIREMENT are replaced.

requests:
  - change: { metadata: { name: other } }
    causes: ['metadata.name: Invalid value: "other": must be the UID of the target: "$TARGET"']
  - change: { metadata: { generateName: a- } }
    causes: ['metadata.generateName: Forbidden: may not be set: the name of a request is the UID of its target']
  - change: { spec: { type: Hard } }
    causes: ['spec.type: Unsupported value: "Hard": supported values: "Soft"']
  - change: { spec: { target: null } }
    causes: ['spec.target: Required value: must specify one of: `pod`']
  - change: { spec: { target: { pod: null } } }
    causes: ['spec.target: Required value: must specify one of: `pod`']
  - change: { spec: { target: { pod: { name: null } } } }
    causes: ['spec.target.pod.name: Required value']
  - change: { spec: { target: { pod: { uid: null } } } }
    causes: ['spec.target.pod.uid: Required value']
  - change: { spec: { target: { pod: { name: null, uid: '' } } } }
    causes: ['spec.target.pod.name: Required value', 'spec.target.pod.uid: Required value']
  - change: { spec: { target: { pod: { name: A_b } } } }
    causes: ['spec.target.pod.name: Invalid value: "A_b": $SUBDOMAIN']
  - change: { spec: { requesters: null } }
    causes: ['spec.requesters: Required value: must have at least one requester']
  - change: { spec: { requesters: [] } }
    causes: ['spec.requesters: Required value: must have at least one requester']
  - change: { spec: { requesters: [{ name: '' }] } }
    causes: ['spec.requesters[0].name: Required value']
  - change: { spec: { requesters: [{ name: a.example.com }, { name: b.example.com }, { name: a.example.com }] } }
    causes: ['spec.requesters[2].name: Duplicate value: "a.example.com"']
  - change: { spec: { requesters: [{ name: short }] } }
    causes:
      - 'spec.requesters[0].name: Invalid value: "short": should be a domain with at least two segments separated by dots'
  - change: { spec: { requesters: [{ name: a.example.com }, { name: Upper.example.com }] } }
    causes: ['spec.requesters[1].name: Invalid value: "Upper.example.com": $SUBDOMAIN']
  - change: { spec: { requesters: [{ name: example.com/ }] } }
    causes:
      - 'spec.requesters[0].name: Invalid value: "example.com/": must be a domain-prefixed path (such as "acme.io/foo")'
  - change: { spec: { requesters: [{ name: mine.k8s.io }] } }
    causes: ['spec.requesters[0].name: Forbidden: names under k8s.io and kubernetes.io are reserved: "mine.k8s.io" is none of $NAMES']
  - change: { spec: { requesters: [{ name: kubernetes.io/mine }] } }
    causes: ['spec.requesters[0].name: Forbidden: names under k8s.io and kubernetes.io are reserved: "kubernetes.io/mine" is none of $NAMES']
  - change: { spec: { heartbeatDeadlineSeconds: 599 } }
    causes: ['spec.heartbeatDeadlineSeconds: Invalid value: 599: must be greater than or equal to 600']
  - change: { spec: { heartbeatDeadlineSeconds: 86401 } }
    causes: ['spec.heartbeatDeadlineSeconds: Invalid value: 86401: must be less than or equal to 86400']
  - change: { spec: { ttlSecondsAfterFinished: -1 } }
    causes: ['spec.ttlSecondsAfterFinished: Invalid value: -1: must be greater than or equal to 0']
  - change: { spec: { type: Hard, requesters: null, heartbeatDeadlineSeconds: 1 } }
    causes:
      - 'spec.type: Unsupported value: "Hard": supported values: "Soft"'
      - 'spec.requesters: Required value: must have at least one requester'
      - 'spec.heartbeatDeadlineSeconds: Invalid value: 1: must be greater than or equal to 600'

request updates:
  - change: { spec: { type: Hard } }
    causes: ['spec.type: Invalid value: "Hard": field is immutable']
  - change: { spec: { heartbeatDeadlineSeconds: 700 } }
    causes: ['spec.heartbeatDeadlineSeconds: Invalid value: 700: field is immutable']
  - change: { spec: { target: { pod: { name: b } } } }
    causes: ['spec.target: Invalid value: {"pod":{"name":"b","uid":"$TARGET"}}: field is immutable']
  - change: { spec: { ttlSecondsAfterFinished: -5 } }
    causes: ['spec.ttlSecondsAfterFinished: Invalid value: -5: must be greater than or equal to 0']
  - change: { spec: { requesters: [{ name: suite.example.com }, { name: short }] } }
    causes:
      - 'spec.requesters[1].name: Invalid value: "short": should be a domain with at least two segments separated by dots'

request status:
  - change: { status: { observedGeneration: -1 } }
    causes: ['status.observedGeneration: Invalid value: -1: must be greater than or equal to 0']
  - change:
      status:
        conditions:
          - { type: Ready, status: Maybe, reason: Because, message: '', lastTransitionTime: '2026-01-01T00:00:00Z' }
    causes: ['status.conditions[0].status: Unsupported value: "Maybe": supported values: "False", "True", "Unknown"']
  - change:
      status:
        conditions:
          - { type: Evicted, status: 'True', reason: Because, message: '', lastTransitionTime: '2026-01-01T00:00:00Z' }
          - { type: Canceled, status: 'True', reason: Because, message: '', lastTransitionTime: '2026-01-01T00:00:00Z' }
    causes: ['status.conditions[1].status: Forbidden: Evicted and Canceled may not both be True']
  - change: { status: { evictionRequestCancellationPolicy: Forbid } }
    causes: ['status.evictionRequestCancellationPolicy: Forbidden: may change only while an interceptor is active']
  - change: { status: { podEvictionStatus: { failedAPIEvictionCounter: -1 } } }
    causes:
      - 'status.podEvictionStatus.failedAPIEvictionCounter: Invalid value: -1: must be greater than or equal to 0'

request without cancellation:
  - change: { spec: { requesters: [] } }
    causes:
      - 'spec.requesters: Forbidden: may not change while status.evictionRequestCancellationPolicy is Forbid and the target is not evicted'

maintenances:
  - change: { spec: { nodeSelector: null } }
    causes: ['spec.nodeSelector: Required value']
  - change: { spec: { nodeSelector: { nodeSelectorTerms: [] } } }
    causes: ['spec.nodeSelector.nodeSelectorTerms: Required value: must have at least one node selector term']
  - change: { spec: { stage: Later } }
    causes: ['spec.stage: Unsupported value: "Later": supported values: "Idle", "Cordon", "Drain", "Complete"']
  - change: { spec: { nodeSelector: { nodeSelectorTerms: [{ matchExpressions: [{ key: a, operator: Near, values: [b] }] }] } } }
    causes: ['$REQUIREMENT.operator: Invalid value: "Near": not a valid selector operator']
  - change: { spec: { nodeSelector: { nodeSelectorTerms: [{ matchExpressions: [{ key: a, operator: In, values: [] }] }] } } }
    causes: ['$REQUIREMENT.values: Required value: must be specified when `operator` is ''In'' or ''NotIn''']
  - change: { spec: { nodeSelector: { nodeSelectorTerms: [{ matchExpressions: [{ key: a, operator: Exists, values: [b] }] }] } } }
    causes: ['$REQUIREMENT.values: Forbidden: may not be specified when `operator` is ''Exists'' or ''DoesNotExist''']
  - change: { spec: { nodeSelector: { nodeSelectorTerms: [{ matchExpressions: [{ key: a, operator: Gt, values: ['1', '2'] }] }] } } }
    causes: ['$REQUIREMENT.values: Required value: must be specified single value when `operator` is ''Lt'' or ''Gt''']
  - change: { spec: { drainPlan: [{ podType: Every, podPriority: 1 }] } }
    causes:
      - 'spec.drainPlan[0].podType: Unsupported value: "Every": supported values: "Default", "DaemonSet", "Static"'
  - change: { spec: { drainPlan: [{ podType: Default, podPriority: 1 }, { podType: Default, podPriority: 1 }] } }
    causes: ['spec.drainPlan[1]: Duplicate value: {"podPriority":1,"podType":"Default"}']

draining maintenance updates:
  - change: { spec: { stage: Cordon } }
    causes: ['spec.stage: Invalid value: "Cordon": must not go back from Drain']
  - change: { spec: { stage: Never } }
    causes: ['spec.stage: Unsupported value: "Never": supported values: "Idle", "Cordon", "Drain", "Complete"']
  - change: { spec: { nodeSelector: { nodeSelectorTerms: [{ matchExpressions: [{ key: a, operator: Exists }] }] } } }
    causes: ['spec.nodeSelector: Forbidden: may change only while the stage is Idle, and it is Drain']

maintenance status:
  - change: { status: { drainStatus: { activeEvictionRequests: -1 } } }
    causes: ['status.drainStatus.activeEvictionRequests: Invalid value: -1: must be greater than or equal to 0']
  - change: { status: { stageStatuses: [{ name: Never }] } }
    causes:
      - 'status.stageStatuses[0].name: Unsupported value: "Never": supported values: "Idle", "Cordon", "Drain", "Complete"'

interceptors:
  - change: { metadata: { name: other.example.com } }
    causes:
      - 'metadata.name: Invalid value: "other.example.com": must be spec.interceptorName with "/" written as ".": "invalid.example.com"'
  - change: { spec: { interceptorName: '' } }
    causes: ['spec.interceptorName: Required value']
  - change: { spec: { interceptorName: mine.kubernetes.io } }
    causes: ['spec.interceptorName: Forbidden: names under k8s.io and kubernetes.io are reserved: "mine.kubernetes.io" is none of $NAMES']
  - change: { spec: { priority: -1 } }
    causes: ['spec.priority: Invalid value: -1: must be greater than or equal to 0']
  - change: { spec: { priority: 100001 } }
    causes: ['spec.priority: Invalid value: 100001: must be less than or equal to 100000']
  - change: { spec: { priority: 10000 } }
    causes: ['spec.priority: Invalid value: 10000: 10000 is reserved for the role controller']
  - change: { spec: { priority: 1, role: controller } }
    causes: ['spec.priority: Invalid value: 1: must be 10000, the priority of the role controller']
  - change: { spec: { role: king } }
    causes: ['spec.role: Unsupported value: "king": supported values: "controller"']
  - change: { spec: { heartbeatDeadlineSeconds: 5 } }
    causes: ['spec.heartbeatDeadlineSeconds: Invalid value: 5: must be greater than or equal to 600']
  - change: { spec: { podSelector: { matchExpressions: [{ key: a, operator: Near }] } } }
    causes:
      - 'spec.podSelector.matchExpressions[0].operator: Invalid value: "Near": not a valid selector operator'
  - change: { spec: { matchConditions: [{ name: '', expression: 'true' }] } }
    causes: ['spec.matchConditions[0].name: Required value']
  - change: { spec: { matchConditions: [{ name: a, expression: ' ' }] } }
    causes: ['spec.matchConditions[0].expression: Required value']
  - change: { spec: { matchConditions: [{ name: a, expression: 'true' }, { name: a, expression: 'true' }] } }
    causes: ['spec.matchConditions[1].name: Duplicate value: "a"']
