#!/usr/bin/env bash
# Builds a Kubernetes control plane from Go modules, once per machine, and prints its folder: kube-apiserver, kube-controller-manager, kube-scheduler, kubectl, kubelet, kube-proxy, etcd, etcdctl, etcdutl, kwok and
# kwok's stage files (stages/).
#
#   build.sh [kubernetes version]   default: $DRYDOCK_KUBERNETES_VERSION, then 1.37.2
#   build.sh 1.32 | 1.34            conda-forge's build of that minor release, if there is micromamba
#   build.sh 1.38.0-rc.0            a release candidate, without kubelet and kube-proxy
#   build.sh sample-apiserver       only an aggregated server in Go, for benchmarks
#   build.sh etcd                   only etcd, etcdctl and etcdutl, for tests of the storage
#   build.sh kubectl VERSION        only kubectl of a Kubernetes release
#   build.sh helm                   only Helm; conda-forge's build, if there is micromamba
#   build.sh coredns                only CoreDNS, for real nodes
#   build.sh descheduler            only the descheduler
#   build.sh karpenter              only Karpenter with its kwok provider, and its CRDs (crds/)
#   build.sh krew                   only krew
#   build.sh prometheus             only Prometheus and promtool
#   build.sh vpa                    only the updater of the Vertical Pod Autoscaler, and its CRDs (crds/)
#   build.sh argo-rollouts          only the controller of Argo Rollouts, and its CRDs (crds/)
#   build.sh velero                 only Velero's server with an object store in a directory, and its CRDs (crds/)
#
#   DRYDOCK_CACHE   where builds are kept (default: ${XDG_CACHE_HOME:-~/.cache}/drydock)
#
# Each family (etcd, kwok, one Kubernetes release, sample-apiserver, descheduler, Helm, Karpenter, krew, Prometheus, VPA, Argo Rollouts, Velero) is a Go module of its own beside this script, since
# their requirements conflict, with its own folder in the cache, so that an interrupted run keeps
# what it finished. A folder's name ends in a hash of everything that determines its contents.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}/cluster
version=${1:-${DRYDOCK_KUBERNETES_VERSION:-1.37.2}}
only=
case $version in
  argo-rollouts | sample-apiserver | etcd | helm | coredns | descheduler | karpenter | krew | prometheus | velero | vpa) only=$version ;;
  kubectl) only=kubectl version=${2:?the Kubernetes release} ;;
esac
version=${version#v}
sample_version=0.37.2
descheduler_version=0.36.0
karpenter_version=1.15.2
prometheus_version=3.16.0
vpa_version=1.8.1
argo_rollouts_version=1.10.1
velero_version=1.18.3
say() { printf 'cluster: %s\n' "$*" >&2; }
fail() { say "$*"; exit 1; }

if [ "$only" = helm ] && "$here/../../.ci/prebuilt.sh" kubernetes-helm 4.2.0; then
  exit 0
fi

# conda-forge has other patch releases than the Go modules here.
declare -A conda_releases=([1.32]=1.32.3 [1.34]=1.34.3)
conda_client='' conda_server=''
if conda_release=${conda_releases[$version]:-} && [ -n "$conda_release" ]; then
  if conda_client=$("$here/../../.ci/prebuilt.sh" kubernetes-client "$conda_release"); then
    [ "$only" != kubectl ] || { echo "$conda_client"; exit 0; }
    conda_server=$("$here/../../.ci/prebuilt.sh" kubernetes-server "$conda_release") || true
  fi
  version=$(cd "$here/kubernetes" && echo "v$version".*)
  version=${version#v}
fi

"$here/../../.ci/requirements.sh" go
[ -d "$here/kubernetes/v$version" ] || [ "${only:-kubectl}" != kubectl ] || fail "no Go module for Kubernetes $version: there are $(cd "$here/kubernetes" && echo v*/ | tr -d /); write one with tests/cluster/kubernetes/add-version.sh $version"

# The compiler collects garbage less often: memory for time.
export GOWORK=off CGO_ENABLED=0 GOGC=${GOGC:-400}
build_flags=(-mod=readonly -trimpath -buildvcs=false)

# key MODULE LDFLAGS: 12 digits of a hash of everything that determines the binaries.
key() {
  { cat "$1/go.mod" "$1/go.sum"; go version; go env GOOS GOARCH; printf '%s\n' "${build_flags[@]}" "$2"; } \
    | sha256sum | cut -c1-12
}

# progress NAME TOTAL LOG: logs the compiler's lines and prints every 20 s how many packages they name.
progress() {
  local started=$SECONDS said=$SECONDS count=0 line
  while true; do
    if IFS= read -r -t 20 line; then
      printf '%s\n' "$line" >>"$3"
      count=$((count + 1))
    elif [ $? -le 128 ]; then # the end of the stream; more than 128 is a time-out
      return
    fi
    if [ $((SECONDS - said)) -ge 20 ]; then
      say "$1: $count of at most $2 packages compiled, $((SECONDS - started)) s"
      said=$SECONDS
    fi
  done
}

# build FOLDER MODULE LDFLAGS ESTIMATE PACKAGE...: builds the packages' commands into FOLDER unless it exists.
build() {
  local folder=$1 module=$2 ldflags=$3 estimate=$4 started=$SECONDS
  shift 4
  local name=${folder##*/} work packages
  name=${name%-*}
  [ ! -d "$folder" ] || return 0
  work=$(mktemp -d "$cache/.build-XXXXXX")
  leftovers+=("$work")
  # Go fetches a newer compiler that the module names, as it fetches any module.
  if grep -q '^toolchain ' "$module/go.mod"; then local -x GOTOOLCHAIN=auto; fi

  say "$name: fetching its Go modules"
  packages=$(cd "$module" && go list "${build_flags[@]}" -deps "$@" 2>"$work/.list.log" | wc -l) \
    || { tail -n 5 "$work/.list.log" >&2; fail "$name: a Go module could not be fetched from $(go env GOPROXY) (see above)"; }

  say "$name: building once into $folder ($estimate on 2 cores with a cold Go cache)"
  (cd "$module" && go build "${build_flags[@]}" -v -ldflags="-s -w $ldflags" -o "$work/" "$@") 2>&1 \
    | progress "$name" "$packages" "$work/.build.log" \
    || { tail -n 20 "$work/.build.log" >&2; fail "$name: go build failed (see above)"; }

  case $name in
    argo-rollouts-*)
      mkdir "$work/crds"
      cp "$(cd "$module" && go list -mod=readonly -m -f '{{.Dir}}' github.com/argoproj/argo-rollouts)"/manifests/crds/*-crd.yaml "$work/crds/"
      ;;
    etcd-*) mv "$work/server" "$work/etcd" ;;
    karpenter-*) copy_crds "$module" "$work/crds" sigs.k8s.io/karpenter '*/apis/crds/*.yaml' ;;
    kwok-*) copy_stages "$module" "$work/stages" ;;
    velero-*) copy_crds "$module" "$work/crds" github.com/vmware-tanzu/velero 'config/crd/*/bases/*.yaml' ;;
    vpa-*) copy_crds "$module" "$work/crds" k8s.io/autoscaler/vertical-pod-autoscaler deploy/vpa-v1-crd-gen.yaml ;;
  esac
  rm -f "$work"/.*.log
  chmod -R u+w,a+rX "$work"
  # Renamed when complete, so that an interrupted build leaves no folder.
  mv -T "$work" "$folder"
  say "$name: built in $((SECONDS - started)) s"
}

# copy_stages MODULE TARGET: the life cycle of kwok's nodes and pods; without stages kwok exits.
copy_stages() {
  local stage source
  source=$(cd "$1" && go list -mod=readonly -m -f '{{.Dir}}' sigs.k8s.io/kwok)/kustomize/stage
  mkdir "$2"
  for stage in node/fast/node-initialize node/heartbeat-with-lease/node-heartbeat-with-lease \
    pod/fast/pod-ready pod/fast/pod-complete pod/fast/pod-delete; do
    cp "$source/$stage.yaml" "$2/"
  done
}

# copy_crds MODULE TARGET DEPENDENCY PATTERN: the files of a dependency that match a glob, whose * stays within one folder.
copy_crds() {
  local source
  source=$(cd "$1" && go list -mod=readonly -m -f '{{.Dir}}' "$3")
  mkdir "$2"
  compgen -G "$source/$4" | xargs -d '\n' cp -t "$2"
}

leftovers=()
trap 'rm -rf "${leftovers[@]}"' EXIT

# lock: one build at a time; the next one finds the folder.
lock() {
  mkdir -p "$cache"
  exec 9>"$cache/.lock"
  flock -n 9 || { say "waiting for another build to end"; flock 9; }
}

# only FOLDER MODULE LDFLAGS ESTIMATE PACKAGE...: builds one family unless it is there, prints its folder and ends.
only() {
  if [ ! -d "$1" ]; then
    lock
    build "$@"
  fi
  echo "$1"
  exit 0
}

if [ "$only" = sample-apiserver ]; then
  only "$cache/sample-apiserver-$sample_version-$(key "$here/sample-apiserver" "")" \
    "$here/sample-apiserver" "" "2 minutes" k8s.io/sample-apiserver
fi

if [ "$only" = helm ]; then
  only "$cache/helm-$(key "$here/helm" "")" "$here/helm" "" "2 minutes" helm.sh/helm/v4/cmd/helm
fi

if [ "$only" = coredns ]; then
  only "$cache/coredns-$(key "$here/coredns" "$(cat "$here/coredns/main.go")")" "$here/coredns" "" "a minute" .
fi

if [ "$only" = descheduler ]; then
  only "$cache/descheduler-$descheduler_version-$(key "$here/descheduler" "")" \
    "$here/descheduler" "" "3 minutes" sigs.k8s.io/descheduler/cmd/descheduler
fi

if [ "$only" = karpenter ]; then
  only "$cache/karpenter-$karpenter_version-$(key "$here/karpenter" "")" \
    "$here/karpenter" "" "3 minutes" sigs.k8s.io/karpenter/kwok
fi

if [ "$only" = krew ]; then
  only "$cache/krew-$(key "$here/krew" "")" "$here/krew" "" "half a minute" sigs.k8s.io/krew/cmd/krew
fi

if [ "$only" = prometheus ]; then
  # Without the clients of cloud providers, which find targets.
  build_flags+=(-tags=remove_all_sd)
  only "$cache/prometheus-$prometheus_version-$(key "$here/prometheus" "")" "$here/prometheus" "" "3 minutes" \
    github.com/prometheus/prometheus/cmd/prometheus github.com/prometheus/prometheus/cmd/promtool
fi

if [ "$only" = argo-rollouts ]; then
  only "$cache/argo-rollouts-$argo_rollouts_version-$(key "$here/argo-rollouts" "")" \
    "$here/argo-rollouts" "" "5 minutes" github.com/argoproj/argo-rollouts/cmd/rollouts-controller
fi

if [ "$only" = velero ]; then
  # It shares few packages with the others, so compiling without optimization loses no cached one.
  build_flags+=("-gcflags=all=-N -l -dwarf=false")
  only "$cache/velero-$velero_version-$(key "$here/velero" "$(cat "$here/velero/main.go")")" "$here/velero" "" "3 minutes" .
fi

if [ "$only" = vpa ]; then
  only "$cache/vpa-$vpa_version-$(key "$here/vpa" "")" "$here/vpa" "" "2 minutes" k8s.io/autoscaler/vertical-pod-autoscaler/pkg/updater
fi

etcd="$cache/etcd-3.7.3-$(key "$here/etcd" "")"
build_etcd() {
  build "$etcd" "$here/etcd" "" "half a minute" go.etcd.io/etcd/server/v3 go.etcd.io/etcd/etcdctl/v3 \
    go.etcd.io/etcd/etcdutl/v3
}

if [ "$only" = etcd ]; then
  if [ ! -d "$etcd" ]; then
    lock
    build_etcd
  fi
  echo "$etcd"
  exit 0
fi

minor=${version#*.}
component=k8s.io/component-base/version
# Without these the version is v0.0.0-master, which confuses clients that check it.
kubernetes_ldflags="-X $component.gitVersion=v$version -X $component.gitMajor=${version%%.*}"
kubernetes_ldflags+=" -X $component.gitMinor=${minor%%.*} -X $component.gitTreeState=clean"

if [ "$only" = kubectl ]; then
  only "$cache/kubectl-$version-$(key "$here/kubernetes/v$version" "$kubernetes_ldflags")" \
    "$here/kubernetes/v$version" "$kubernetes_ldflags" "3 minutes" k8s.io/kubernetes/cmd/kubectl
fi

kubernetes="$cache/kubernetes-$version-$(key "$here/kubernetes/v$version" "$kubernetes_ldflags")"
[ -z "$conda_server" ] || kubernetes=$conda_server version=$conda_release
kwok="$cache/kwok-0.8.0-$(key "$here/kwok" "")"
cluster="$cache/v$version-$(printf '%s\n' "$kubernetes" "$etcd" "$kwok" | sha256sum | cut -c1-12)"

if [ -d "$cluster" ]; then
  echo "$cluster"
  exit 0
fi

programs=(k8s.io/kubernetes/cmd/{kube-apiserver,kube-controller-manager,kube-scheduler,kubectl})
case $version in
  # A release candidate runs on simulated nodes only. It has a compiler of its own, so other flags lose no cached package.
  *-*) programs=(-gcflags=all=-dwarf=false "${programs[@]}") ;;
  *) programs+=(k8s.io/kubernetes/cmd/{kubelet,kube-proxy}) ;;
esac

lock
if [ ! -d "$cluster" ]; then
  build_etcd
  build "$kwok" "$here/kwok" "" "a minute" sigs.k8s.io/kwok/cmd/kwok
  build "$kubernetes" "$here/kubernetes/v$version" "$kubernetes_ldflags" "9 minutes" "${programs[@]}"
  work=$(mktemp -d "$cache/.build-XXXXXX")
  leftovers+=("$work")
  # Hard links: independent of the families' folders, without copies.
  cp -al "$etcd/." "$kwok/." "$kubernetes/." ${conda_server:+"$conda_client/kubectl"} "$work/"
  chmod a+rx "$work"
  mv -T "$work" "$cluster"
fi
echo "$cluster"
