# shellcheck shell=bash
# What the scenarios that change the store share. Source it after steps.sh and outages.sh.

# shellcheck disable=SC2034  # paste_block reads it.
page=docs/operations/etcd.md
restored='nodemaintenance\.coordination\.k8s\.io/restored'

identities() { kubectl get evictionhooks,nm,er -A -o 'jsonpath={range .items[*]}{.metadata.uid}{"\n"}{end}'; }
restored_at() { kubectl get nm "drain-${node:?}" -o "jsonpath={.metadata.annotations.$restored}"; }
# The objects of $before exist, and the drain of $node is not marked. Requests may have been added.
is_unchanged() { prints "" comm -23 <(sort <<<"${before:?}") <(identities | sort) && prints "" restored_at; }
lists_the_hook() { sleep 0.7; is_true_or_fails v1alpha3/namespaces/default/evictionhooks '"build"'; }
migration_log() { system logs drydock-apiserver-0 -c migrate "$@"; }
release_revision() { helm history drydock -n drydock-system -o json | jq 'last.revision'; }
servers() { system get deployments,statefulsets -l app.kubernetes.io/name=drydock-apiserver -o 'jsonpath={.items[*].kind}'; }
store_status() { { kubectl drydock doctor -o json || true; } | jq -r '.findings[] | select(.check == "Store").status'; }
# The file replaces all values, as in a sync from Git.
apply_values() { show helm upgrade drydock "${CHART:-deploy/chart}" -n drydock-system --reset-values -f "$CLUSTER/$1.yaml" "${@:2}"; }
old_values_are_rejected() { mentions 'objects are in etcd' fails apply_values old; }
go_back_to() { paste_block stop; REVISION=$1 paste_block revert; }

# With encryption and backups; the values stay in old.yaml.
install_embedded() {
  kubectl create namespace drydock-system
  sed '/- identity/d' deploy/encryption/encryption.yaml | system create secret generic drydock-encryption --from-file=encryption.yaml=/dev/stdin
  cat >"$CLUSTER/old.yaml" <<YAML
image: {pullPolicy: Never, tag: $(drydock-apiserver --version | cut -d ' ' -f 2)}
backup: {enabled: true, storageClass: movable}
apiserver:
  extraArgs: [--encryption-provider-config=/etc/drydock/encryption/encryption.yaml]
  extraVolumes: [{name: encryption, secret: {secretName: drydock-encryption, defaultMode: 0440}}]
  extraVolumeMounts: [{name: encryption, mountPath: /etc/drydock/encryption, readOnly: true}]
YAML
  install_drydock -f "$CLUSTER/old.yaml"
}
