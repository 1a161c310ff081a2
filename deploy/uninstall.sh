#!/usr/bin/env bash
# Removes what `kubectl apply -k deploy` installed, and keeps its namespace and data unless given --delete-data. It refuses while
# nodes are under maintenance or a rollout is unfinished: see docs/install/uninstall.md.
set -euo pipefail

usage() {
  echo "usage: $0 [--return-nodes] [--force] [--no-job] [--delete-data] [--namespace=NAME] [KUSTOMIZATION-DIRECTORY]" >&2
  exit 2
}

fail() {
  echo "error: $*" >&2
  exit 1
}

deploy=$(dirname "$0")
kustomization=$deploy
namespace=drydock-system
flags=
runs_job=true
deletes_data=false
for argument; do
  case $argument in
    --return-nodes | --force) flags+=", $argument" ;;
    --no-job) runs_job=false ;;
    --delete-data) deletes_data=true ;;
    --namespace=?*) namespace=${argument#*=} ;;
    -*) usage ;;
    *) kustomization=$argument ;;
  esac
done
$runs_job || [[ -z $flags ]] || fail "--return-nodes and --force are options of the Job, so they exclude --no-job"

k() { kubectl --namespace "$namespace" "$@"; }
field() { k get "$1" --ignore-not-found --output "jsonpath={$2}"; }

# The Job takes the image and placement of the running installer, which an overlay may have changed.
start_job() {
  local from=deployment/drydock-installer pod=.spec.template.spec image tolerations own patch
  # An interrupted removal may have deleted the installer already.
  [[ $(field $from .kind) ]] || from=$job
  image=$(field "$from" "$pod.containers[0].image")
  [[ $image ]] || fail "no drydock-installer in $namespace. To delete what is left, add --no-job"
  tolerations=$(field "$from" "$pod.tolerations")
  own=$(kubectl patch --local -f "$deploy/jobs/uninstall.yaml" --patch '{}' --output "jsonpath={$pod.tolerations}")
  tolerations=${tolerations:-[]}
  patch="
metadata: {namespace: '$namespace', annotations: null}
spec:
  template:
    spec:
      imagePullSecrets: $(field "$from" "$pod.imagePullSecrets")
      nodeSelector: $(field "$from" "$pod.nodeSelector")
      tolerations: ${own%]}, ${tolerations#[}
      containers:
      - {name: drydock-installer, image: '$image', args: [uninstall, --namespace=$namespace$flags]}"
  k delete "$job" --ignore-not-found --cascade=foreground --timeout=60s
  kubectl patch --local -f "$deploy/jobs/uninstall.yaml" --patch "$patch" --output yaml | k create -f -
}

wait_for_job() {
  local started=$SECONDS conditions
  while ((SECONDS - started < 300)); do
    conditions=$(field "$job" '.status.conditions[*].type')
    if [[ $conditions =~ Complete|Failed ]]; then
      k logs "$job" || true
      [[ $conditions =~ Complete ]] || fail "Drydock was not removed"
      return
    fi
    if ((SECONDS - started > 45)) &&
      [[ -z $(k get pods -l job-name=drydock-uninstall --field-selector 'status.phase!=Pending' --output name) ]]; then
      k get pods -l job-name=drydock-uninstall >&2
      break
    fi
    sleep 1
  done
  # It must not start later, when nobody expects it.
  k delete "$job" --wait=false
  fail "$job did not run to its end. To remove Drydock without returning nodes, add --no-job"
}

# Filters the output of kustomize. An overlay may add volumes, and Secrets with the keys that decrypt the data.
without_data() {
  awk -v namespace="$namespace" '
    function flush() {
      if (kind !~ /^(PersistentVolume|PersistentVolumeClaim|Secret)$/ && !(kind == "Namespace" && name == namespace)) printf "---\n%s", text
      text = kind = name = ""
    }
    /^---$/ { flush(); next }
    /^kind: / { kind = $2 }
    /^  name: / { name = $2; gsub(/"/, "", name) }
    { text = text $0 "\n" }
    END { flush() }'
}

job=job/drydock-uninstall
resources=$(kubectl kustomize "$kustomization")
grep -qE "^  namespace: \"?$namespace\"?$" <<<"$resources" || fail "$kustomization does not install into $namespace"
release=$(field serviceaccount/drydock-installer '.metadata.annotations.meta\.helm\.sh/release-name')
[[ -z $release ]] || fail "Helm manages this installation: helm uninstall $release -n $namespace"
if $runs_job; then
  start_job
  wait_for_job
fi
$deletes_data || resources=$(without_data <<<"$resources")
kubectl delete -f "$deploy/flowcontrol" --ignore-not-found
kubectl delete -f - --ignore-not-found --timeout=5m <<<"$resources"
k delete "$job" --ignore-not-found
if $deletes_data; then
  # The kustomization may lack the namespace.
  k delete persistentvolumeclaims -l 'app.kubernetes.io/name in (drydock-apiserver, drydock-etcd)' --timeout=5m
else
  echo "Drydock is removed. Its data is kept in the namespace $namespace. To delete the data too, run this again with --no-job --delete-data."
fi
