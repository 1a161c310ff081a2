# The chart with its default values: docs/install/gitops.md#without-helm. Remove it with uninstall.sh.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- namespace.yaml
- base/drydock.yaml
