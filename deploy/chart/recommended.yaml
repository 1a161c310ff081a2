# The recommended settings: helm install ... -f deploy/chart/recommended.yaml. They are not the defaults, so that an upgrade turns on
# nothing by itself. A file from platforms/ or drainers/ goes after this one.
bridge:
  # kubectl drain, autoscalers and managed upgrades wait for surges and hooks.
  mode: drains
  # If a drainer has a known time limit, as EKS, AKS and GKE upgrades do, the wait ends in time for that limit.
  deadline: auto
  # CoreDNS and the other Deployments in kube-system are protected too.
  excludedNamespaces: []
  # Ansible's k8s_drain fails on the first 429, so the bridge lets its evictions through. OpenAPI-Generator is the field manager of the Python client
  # that Ansible uses.
  unprotectedManagers: [OpenAPI-Generator]
surge:
  argoRollouts: true
