#!/usr/bin/env bash
# Prints how many compilers may run at a time: one for each core, as far as the memory lasts, and at least one.
# The memory is MemAvailable, or the lowest limit of this process's cgroup and its parents if that is less.
#
#   jobs.sh c++|rustc|lto [ROOT]   lto is rustc with the profile dist; ROOT holds proc/ and sys/
set -euo pipefail

# MiB for each job. Most need less, which leaves room for the few that need more.
case ${1:-} in
  c++) need=1500 ;;
  rustc) need=1700 ;;
  # The programs are linked at about the same time, and each link holds the code of all its crates. This figure is an estimate.
  lto) need=6000 ;;
  *) echo "usage: jobs.sh c++|rustc|lto [ROOT]" >&2; exit 2 ;;
esac
root=${2:-}

# Prints each known bound in bytes. A cgroup without a limit has "max", or no file.
bounds() {
  local controllers path mount file
  [ -r "$root/proc/meminfo" ] || return 0
  awk '$1 == "MemAvailable:" { printf "%.0f\n", $2 * 1024 }' "$root/proc/meminfo"
  [ -r "$root/proc/self/cgroup" ] || return 0
  while IFS=: read -r _ controllers path; do
    case ,$controllers, in
      ,,) mount=$root/sys/fs/cgroup file=memory.max ;;
      *,memory,*) mount=$root/sys/fs/cgroup/memory file=memory.limit_in_bytes ;;
      *) continue ;;
    esac
    # Up to the top, where a container has its own cgroup mounted, whatever the path says.
    while true; do
      grep -sxE '[0-9]+' "$mount$path/$file" || true
      [[ $path == */* ]] || break
      path=${path%/*}
    done
  done <"$root/proc/self/cgroup"
}

cores=$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
bytes=$(bounds | sort -n | sed -n 1p)
jobs=$cores
if [ -n "$bytes" ] && ((bytes / 1048576 / need < cores)); then
  jobs=$((bytes / 1048576 / need))
  ((jobs > 0)) || jobs=1
  echo "jobs: $1 runs on $jobs of $cores cores: $((bytes / 1048576)) MiB of memory are available, and a job needs $need" >&2
fi
echo "$jobs"
