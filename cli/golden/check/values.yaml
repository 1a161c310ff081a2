# Values for Drydock's chart. Uncomment an entry to confirm that two instances of that workload may run at once.
# Then upgrade with the chart that you installed. Without --reset-then-reuse-values, Helm drops your other settings.
#
#   helm upgrade drydock deploy/chart -n drydock-system --reset-then-reuse-values -f FILE
surge:
  workloads:
    - "wiki/docs"
    - "*/podinfo"
    # - "shop/search"  # would no longer block a drain
    # - "shop/web"  # would no longer go down
