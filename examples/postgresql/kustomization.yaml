# The database, its connection pool and the hand-over script. hook.yaml or prestop.yaml runs that script.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [postgres.yaml, pgbouncer.yaml, handover.yaml]
configMapGenerator:
- name: handover
  files: [handover.py]
  options: {disableNameSuffixHash: true}
