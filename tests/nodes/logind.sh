#!/usr/bin/env bash
# Runs Debian's systemd-logind on the private bus of a test node, in the namespaces that hosts.sh made for it.
#
#   logind.sh NODE INHIBIT-DELAY-SECONDS
#
# logind gets no capability, and sees none of the machine's sockets, cgroups, consoles, power buttons or systemd configuration.
set -euo pipefail

[ $$ -eq 1 ] || { echo "logind: use cluster.sh" >&2; exit 1; }
mount -t tmpfs run /run
mkdir /run/dbus /run/dev
mount --bind "$CLUSTER/$1/dbus" /run/dbus
for device in null urandom; do
  touch /run/dev/$device
  mount --bind /dev/$device /run/dev/$device
done
mount --rbind /run/dev /dev
for directory in /sys {/etc,/usr/lib,/var/lib}/systemd; do
  if [ -d "$directory" ]; then mount -t tmpfs -o ro empty "$directory"; fi
done
mount -o remount,bind,ro /proc

install -D --mode=644 /dev/null /run/systemd/logind.conf.d/zz-drydock.conf
printf '[Login]\nInhibitDelayMaxSec=%d\n' "$2" >/run/systemd/logind.conf.d/zz-drydock.conf
SYSTEMD_LOG_TARGET=console exec setpriv --bounding-set -all --inh-caps -all --no-new-privs "$CLUSTER/tools/bin/systemd-logind"
