# The recommended settings: helm install ... -f deploy/chart/recommended.yaml. They are not the defaults, so that an upgrade turns on
# nothing by itself. A file from platforms/ or drainers/ goes after this one.
bridge:
  # kubectl drain, autoscalers and managed upgrades wait for surge and hooks,
  mode: drains
  # but not past a known time limit, such as that of an EKS, AKS or GKE upgrade.
  deadline: auto
  # CoreDNS and the other Deployments in kube-system are protected too.
  excludedNamespaces: []
  # Ansible's k8s_drain fails on the first 429, so its evictions pass. This is the field manager of the Python client.
  unprotectedManagers: [OpenAPI-Generator]
surge:
  argoRollouts: true
