# shellcheck shell=bash
# Starts Vault's servers, each on two loopback ports from $VAULT_PORT on.
trap 'cat machines/*.pid 2>/dev/null | xargs -r kill -9' EXIT
mkdir -p machines

# vault_server NAME [HCL]: starts a new, unsealed Vault with the secret `old/canary`, and points `vault` at it.
# It has Raft storage unless HCL has a `storage` block. Its configuration is NAME.hcl, and its shares are in NAME.shares.
vault_server() {
    local port=$VAULT_PORT shares=key
    VAULT_PORT=$((port + 2))
    cat >"$1.hcl" <<EOF
disable_mlock = true
api_addr      = "http://127.0.0.1:$port"
cluster_addr  = "https://127.0.0.1:$((port + 1))"
listener "tcp" {
  address     = "127.0.0.1:$port"
  tls_disable = true
}
${2:-}
EOF
    mkdir "$1"
    [[ ${2:-} == storage* ]] || printf 'storage "raft" {\npath = "%s"\nperformance_multiplier = 1\n}\n' "$PWD/$1" >>"$1.hcl"
    [[ ${2:-} != seal* ]] || shares=recovery
    CHECKPOINT_DISABLE=1 vault server -config="$1.hcl" >"$1.log" 2>&1 &
    echo $! >"machines/$1.pid"
    disown
    export VAULT_ADDR=http://127.0.0.1:$port
    eventually curl -fs "$VAULT_ADDR/v1/sys/init"
    vault operator init -format=json "-$shares-shares=1" "-$shares-threshold=1" >"$1.json"
    jq -r '.unseal_keys_b64[]' "$1.json" >"$1.shares"
    [[ $shares == recovery ]] || vault operator unseal "$(<"$1.shares")"
    VAULT_TOKEN=$(jq -r .root_token "$1.json")
    export VAULT_TOKEN
    eventually vault secrets enable -path=old kv
    vault write old/canary value=from-vault
}
