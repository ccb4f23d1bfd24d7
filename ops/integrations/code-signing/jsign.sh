#!/bin/sh
# Usage: jsign.sh [JSIGN-FLAGS] FILE...
# Signs in place with version 1 of the transit key "authenticode" and its certificate in chain.pem.
# Needs VAULT_ADDR, ROLE_ID, SECRET_ID and JSIGN_JAR.
set -eu

exec conclave run -method=approle role_id_env=ROLE_ID secret_id_env=SECRET_ID -token-env=VAULT_TOKEN -- \
    java -jar "$JSIGN_JAR" --storetype HASHICORPVAULT --keystore "$VAULT_ADDR/v1/transit" \
    --storepass env:VAULT_TOKEN --alias authenticode:1 --certfile chain.pem "$@"
