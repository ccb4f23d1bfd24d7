#!/bin/bash
# Runs a stage inside its own namespaces, where the guest is the only other machine.
source ops/guest/common.sh
source ops/guest/machine.sh
# shellcheck source=/dev/null
source "ops/guest/stages/$STAGE.sh"

exec 3>&1 >"$LOGS/steps.log" 2>&1
trap finish EXIT
trap 'exit 1' INT TERM

# Prints a description, and runs a command.
step() {
  printf '%5d s  %s\n' "$SECONDS" "$1" >&3
  echo "== $1"
  "${@:2}"
}

finish() {
  if [ $? -ne 0 ]; then
    tail -n 30 "$LOGS/steps.log" >&3
    echo "The logs are in $LOGS." >&3
  fi
  collect_logs || true
}

isolate
main
