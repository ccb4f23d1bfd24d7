#!/bin/bash
# Runs a stage inside its own namespaces, where the guest is the only other machine.
source ops/guest/common.sh
source ops/guest/machine.sh
# shellcheck source=/dev/null
source "ops/guest/stages/$STAGE.sh"

exec 3>&1 >"$LOGS/steps.log" 2>&1
trap finish EXIT
trap 'HOLD=; exit 1' INT TERM

# Prints a description, and runs a command.
step() {
  printf '%5d s  %s\n' "$SECONDS" "$1" >&3
  echo "== $1"
  "${@:2}"
}

finish() {
  local status=$?
  collect_logs || true
  if [ $status -ne 0 ]; then
    tail -n 30 "$LOGS/steps.log" >&3
    echo "The logs are in $LOGS." >&3
    if [ -n "$HOLD" ]; then hold; fi
  fi
}

# Keeps the guest, and runs each script that is written to a pipe, until the pipe is removed.
hold() {
  local pipe=$LOGS/commands
  mkfifo "$pipe"
  echo "The guest still runs. Write commands to $pipe, and \`rm $pipe\` as the last." >&3
  set +e
  while [ -p "$pipe" ]; do
    (set -e && eval "$(<"$pipe")")
    echo "The commands ended with status $?." >&3
  done
}

isolate
main
