# For Ansible's kubernetes.core.k8s_drain, which fails at the first 429 instead of retrying. The bridge lets its evictions through.
# Every program that uses Kubernetes' Python client has this field manager. Once any of them has cordoned a node, the node's pods get no surge and no hooks,
# also from kubectl drain. docs/integrations/drainers.md has an Ansible task that needs no exemption.
bridge:
  unprotectedManagers: [OpenAPI-Generator]
