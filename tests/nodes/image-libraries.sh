#!/usr/bin/env bash
# Checks that a program in an image loads the library that it was built with, though the base has an older one of that name,
# as with the libstdc++ of a GCC that is newer than the distribution's. Needs root.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# library DIRECTORY TEXT
library() {
  mkdir -p "$1"
  echo "const char *origin(void) { return \"$2\"; }" | cc -shared -fPIC -Wl,-soname,liborigin.so.1 -x c -o "$1/liborigin.so.1" -
}

"$root/.ci/tools.sh" binutils ca-certificates
"$root/deploy/images/rootfs.sh" base /bin/true
library "$(dirname "$(find base -name libc.so.6)")" base
library compiler build
printf '#include <stdio.h>\nconst char *origin(void);\nint main(void) { puts(origin()); }\n' \
  | cc -o program -x c - -x none compiler/liborigin.so.1

# With this directory, ldconfig also writes its auxiliary cache.
mkdir -p base/var/cache
for image in first second; do
  LD_LIBRARY_PATH=$work/compiler IMAGE_BASE=base "$root/deploy/images/rootfs.sh" $image program
done
loaded=$(chroot first /usr/local/bin/program)
[ "$loaded" = build ] || { echo "the program loaded the library of the $loaded" >&2; exit 1; }
diff --recursive --no-dereference first second
