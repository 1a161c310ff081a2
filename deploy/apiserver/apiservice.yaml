# Registers coordination.k8s.io/v1alpha3 and v1alpha1 with kube-apiserver. Their priorities are below that of
# the host's own coordination.k8s.io/v1 (15), so that v1 stays the preferred version for Lease clients;
# v1alpha3 is preferred over v1alpha1, which shows the same objects in older shapes.
#
# spec.caBundle must contain the CA of the serving certificate. cert-manager sets it because of the
# annotation; without cert-manager see docs/install/gitops.md#without-helm. A cluster that needs only v1alpha3 can leave the second one out.
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1alpha3.coordination.k8s.io
  labels: {app.kubernetes.io/part-of: drydock}
  annotations:
    cert-manager.io/inject-ca-from: drydock-system/drydock-apiserver
spec:
  group: coordination.k8s.io
  version: v1alpha3
  groupPriorityMinimum: 16000
  versionPriority: 10
  service:
    name: drydock-apiserver
    namespace: drydock-system
    port: 443
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1alpha1.coordination.k8s.io
  labels: {app.kubernetes.io/part-of: drydock}
  annotations:
    cert-manager.io/inject-ca-from: drydock-system/drydock-apiserver
spec:
  group: coordination.k8s.io
  version: v1alpha1
  groupPriorityMinimum: 16000
  versionPriority: 5
  service:
    name: drydock-apiserver
    namespace: drydock-system
    port: 443
