#!/bin/sh
# Runs `conclave` with the arguments and variables of Vault's image, or another program such as `sh`.
set -eu

# Prints the URL $2, with the address of the interface $1 as its host.
on_interface() {
  printf '%s://{{ GetInterfaceIP "%s" }}:%s' "${2%%:*}" "$1" "${2##*:}"
}

case ${1:-} in
  conclave | vault) program=$1 && shift ;;
  conclaved | sh | sleep | env | */*) exec "$@" ;;
  setup | add-node | recover-admin) exec conclaved "$@" ;;
  *) program=conclave ;;
esac

if [ "${1:-}" = server ]; then
  shift
  local_config=${CONCLAVE_LOCAL_CONFIG:-${BAO_LOCAL_CONFIG:-${VAULT_LOCAL_CONFIG:-}}}
  if [ -n "$local_config" ]; then
    # It can hold a seal key, so it stays in memory.
    file=$(mktemp -d /dev/shm/conclave.XXXXXX)/local.json
    printf '%s\n' "$local_config" >"$file"
    set -- "-config=$file" "$@"
  fi
  case "$*" in
    */vault/config*) ;; # Reading a file twice would repeat its listeners.
    *)
      if find /vault/config/ -maxdepth 1 -name '*.hcl' -o -name '*.json' | grep -q .; then
        set -- -config=/vault/config "$@"
      fi
      ;;
  esac
  if [ -n "${CONCLAVE_IMAGE_SERVER_DIR:-}" ] && [ -f "$CONCLAVE_IMAGE_SERVER_DIR/conclave.hcl" ]; then
    case " $* " in
      *" -dev "*)
        echo "This volume has a server from setup. Start it with the argument: server" >&2
        exit 1
        ;;
    esac
    set -- "-config=$CONCLAVE_IMAGE_SERVER_DIR" "$@"
  fi
  if [ -n "${VAULT_REDIRECT_INTERFACE:-}" ]; then
    VAULT_REDIRECT_ADDR=$(on_interface "$VAULT_REDIRECT_INTERFACE" "${VAULT_REDIRECT_ADDR:-http://:8200}")
    export VAULT_REDIRECT_ADDR
  fi
  if [ -n "${VAULT_CLUSTER_INTERFACE:-}" ]; then
    VAULT_CLUSTER_ADDR=$(on_interface "$VAULT_CLUSTER_INTERFACE" "${VAULT_CLUSTER_ADDR:-https://:8201}")
    export VAULT_CLUSTER_ADDR
  fi
  export VAULT_DEV_LISTEN_ADDRESS="${VAULT_DEV_LISTEN_ADDRESS:-0.0.0.0:8200}"
  export CONCLAVE_STARTUP_LINES="${CONCLAVE_STARTUP_LINES:-true}"
  set -- server "$@"
fi

exec "$program" "$@"
