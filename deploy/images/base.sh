#!/usr/bin/env bash
# Unpacks the distribution's current C and C++ libraries for an architecture, with the package records that scanners read.
# The libraries of a cross compiler would not do: they get no security updates.
#
#   base.sh DIRECTORY ARCHITECTURE
set -euo pipefail
umask 022

[ $# -eq 2 ] || { echo "usage: base.sh DIRECTORY ARCHITECTURE" >&2; exit 2; }
mkdir -p "$1/var/lib/dpkg/status.d"
base=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial

# With package lists of its own, apt needs no root and leaves the machine's architectures alone.
apt=(apt-get -qq -o "APT::Architecture=$2" -o "APT::Architectures=$2" -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work"
  -o Dir::State::status=/dev/null -o Acquire::Languages=none -o "APT::Sandbox::User=$(id -un)")
if ! { "${apt[@]}" update --error-on=any && "${apt[@]}" download libc6 libgcc-s1 libstdc++6; }; then
  echo "base.sh: the sources of apt have no libraries for $2; Debian's have them, and Ubuntu needs its ports archive" >&2
  exit 1
fi
for package in *.deb; do
  dpkg-deb --extract "$package" "$base"
  { echo "Status: install ok installed"; dpkg-deb --field "$package"; } >"$base/var/lib/dpkg/status.d/${package%%_*}"
done
cd "$base"
rm -r usr/share usr/lib/*/gconv
install -D --mode=644 /etc/os-release etc/os-release
# Newer distributions keep everything in /usr, but programs name their loader without it.
for directory in lib lib64; do
  if [ ! -e $directory ] && [ -d usr/$directory ]; then ln -s usr/$directory $directory; fi
done
