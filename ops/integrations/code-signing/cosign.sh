#!/bin/sh
# Usage: cosign.sh FILE [COSIGN-FLAGS]
# Signs FILE with the transit key "release" and writes FILE.bundle.
# Needs VAULT_ADDR, ROLE_ID and SECRET_ID.
set -eu

exec conclave run -method=approle role_id_env=ROLE_ID secret_id_env=SECRET_ID -token-env=VAULT_TOKEN -- \
    cosign sign-blob --yes --key hashivault://release --bundle "$1.bundle" "$@"
