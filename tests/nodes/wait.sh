# shellcheck shell=bash

# eventually SECONDS COMMAND...: repeats the command until it succeeds; at the deadline fails with its last output.
eventually() {
  local deadline=$((SECONDS + $1)) output
  until output=$("${@:2}" 2>&1); do
    if [ "$SECONDS" -ge "$deadline" ]; then
      printf 'still failing after %s s: %s\n%s\n' "$1" "${*:2}" "$output" >&2
      return 1
    fi
    sleep 1
  done
}
