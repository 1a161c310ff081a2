# Generated from deploy/chart by deploy/generate.sh.
# Registers the eviction bridge. Without an answer within 3 s an eviction goes on as without the bridge.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: drydock-eviction-bridge
  labels: {app.kubernetes.io/part-of: drydock}
  # Without admissions.enforcer/disabled, AKS rewrites the namespaceSelector, and the next server-side apply conflicts with it.
  annotations:
    admissions.enforcer/disabled: "true"
    cert-manager.io/inject-ca-from: drydock-system/drydock-controller
webhooks:
- name: eviction-bridge.drydock.local
  clientConfig:
    # No path: drydock-installer or deploy/bridge/secret.sh writes one that ends in a secret, and the controller answers at no other.
    service: {namespace: "drydock-system", name: drydock-controller, port: 443}
  rules:
  - {apiGroups: [""], apiVersions: ["*"], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
  # Pods in these namespaces get no surge and no hooks. Drydock's own must stay on the list.
  namespaceSelector:
    matchExpressions:
    - {key: kubernetes.io/metadata.name, operator: NotIn, values: ["drydock-system"]}
  # The evictions of the controller itself need no review, except for the dry run by which the leader tests the bridge.
  matchConditions:
  - name: by-others
    expression: >-
      request.userInfo.username != 'system:serviceaccount:drydock-system:drydock-controller'
      || (request.dryRun && request.name == 'drydock-doctor-probe')
  failurePolicy: Ignore
  matchPolicy: Equivalent
  sideEffects: NoneOnDryRun
  # Cluster API gives up on an eviction after 10 s.
  timeoutSeconds: 3
  admissionReviewVersions: [v1]
