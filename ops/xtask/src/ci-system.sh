# shellcheck shell=bash
# Plays the CI system of docs/start/ci-job.md: writes its public key and an artifact, and issues CI_JWT.
openssl genrsa -out ci-key.pem 2048 2>/dev/null
openssl rsa -in ci-key.pem -pubout -out ci-public-key.pem 2>/dev/null
echo artifact >shop.tar.gz
encode() { base64 -w0 | tr '+/' '-_' | tr -d =; }
claims=$(printf '{"sub":"repo:acme/shop","aud":"conclave","iat":%d,"exp":%d}' "$EPOCHSECONDS" $((EPOCHSECONDS + 600)))
CI_JWT=$(printf '{"alg":"RS256"}' | encode).$(printf %s "$claims" | encode)
CI_JWT+=.$(printf %s "$CI_JWT" | openssl dgst -sha256 -sign ci-key.pem | encode)
