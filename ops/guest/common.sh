# shellcheck shell=bash
# Functions for both the host and the guest.
set -euo pipefail
shopt -s inherit_errexit
umask 022
REPOSITORY=$PWD

# example PAGE TEXT: prints the only code block with TEXT on a page of the manual, such as start/team.
example() {
  local -
  set +x
  awk -v text="$2" '
    /^ *```/ { if (inside && index(block, text)) { count++; found = block }; inside = !inside; block = ""; next }
    { block = block $0 "\n" }
    END {
      if (count == 1) { printf "%s", found; exit }
      printf "%s has %d examples with \"%s\"\n", FILENAME, count, text > "/dev/stderr"
      exit 1
    }' "$REPOSITORY/docs/$1.md"
}

# follow PAGE TEXT [SED_SCRIPT]: runs an example in this shell, with its placeholders replaced.
follow() {
  local commands
  commands=$(example "$1" "$2" | sed -E "${3:-}")
  eval "$commands"
}

# prints PATTERN COMMAND...: the command succeeds, and its output matches.
prints() {
  local output
  output=$("${@:2}") && grep -E -- "$1" <<<"$output"
}

# fails PATTERN COMMAND...: the command fails, and its output matches.
fails() {
  local output
  ! output=$("${@:2}" 2>&1) && grep -E -- "$1" <<<"$output"
}

# eventually COMMAND...: repeats a command until it succeeds, for up to PATIENCE seconds.
eventually() {
  local deadline=$((SECONDS + ${PATIENCE:-600}))
  until "$@"; do
    ((SECONDS < deadline)) || return
    sleep 3
  done
}

# has_voters COUNT: the cluster has these voters and no other member.
has_voters() {
  conclave read -format=json sys/storage/raft/configuration |
    jq -e --argjson count "$1" '.data.config.servers | length == $count and all(.voter)'
}
