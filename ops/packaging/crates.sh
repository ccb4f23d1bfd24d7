#!/bin/bash
# Prints `name|version|licence` for each third-party crate that the two programs link.
set -euo pipefail
cd "$(dirname "$0")/../.."

cargo tree --locked -p conclave-server -p conclave-cli --edges normal,no-proc-macro \
  --prefix none --format '{p} |{l}' |
  grep -v ' (/' | sed -nE 's/ \(\*\)$//; s/^([^ ]+) v([^ ]+) .*\|(.*)/\1|\2|\3/p' | sort -u
