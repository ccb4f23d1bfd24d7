#!/bin/bash
# Runs one stage in a new guest, and removes everything but the logs afterwards.
# `cargo xtask deploy-test` sets DISK, PLUGIN, PROGRAMS, RELEASED and XTASK. See README.md.
cd "$(dirname "$0")/../.." || exit
source ops/guest/common.sh
export STAGE=${1:?usage: run.sh STAGE LOG_DIRECTORY} LOGS=${2:?usage: run.sh STAGE LOG_DIRECTORY}

rm -rf "$LOGS"
mkdir -p "$LOGS" target/guest
WORK=$(mktemp -d "$PWD/target/guest/work.XXXXXX")
export WORK PAYLOAD=$WORK/payload
trap 'rm -rf "$WORK"' EXIT
mkdir -p "$PAYLOAD/target/dist"

if [ "$STAGE" = cargo ]; then
  # The only step of any stage that needs the network, for the crates.
  # shellcheck source=/dev/null
  (source ops/guest/stages/cargo.sh && install_from_git)
else
  for program in conclave conclaved; do
    strip -o "$PAYLOAD/target/dist/$program" "$PROGRAMS/$program"
  done
  # Packages and images need these, and neither the stage nor the guest has Cargo's sources.
  ops/packaging/notices.sh >"$PAYLOAD/notices"
fi

# No proxy, token or kubeconfig is inherited. When the stage ends, so do all of its processes.
env -i PATH="$PATH" HOME="$WORK" TMPDIR="$WORK" WORK="$WORK" PAYLOAD="$PAYLOAD" STAGE="$STAGE" \
  LOGS="$LOGS" DISK="$DISK" PLUGIN="${PLUGIN:-}" RELEASED="${RELEASED:-}" XTASK="$XTASK" HOLD="${HOLD:-}" \
  THIRD_PARTY_NOTICES="$PAYLOAD/notices" \
  unshare --net --pid --mount-proc --kill-child ops/guest/isolated.sh
