# shellcheck shell=bash
# docs/operate/docker.md, from the programs that are already built.

main() {
  step 'Boot' boot
  step 'Build the image' guest build_image
  step 'Use a development server' guest use_development_server
  step 'Start three nodes' guest start_nodes
  step 'Replace them, in turn and all at once' guest recreate_nodes
}

build_image() {
  systemctl start docker
  follow operate/docker 'build-context'
  docker image ls conclave
}

use_development_server() {
  follow operate/docker 'name dev' '/docker build/d; s/docker run/& --pull=never/'
  eventually follow operate/docker 'docker exec'
  docker exec dev vault kv put secret/test value=hello
  prints hello curl -sS -H 'X-Vault-Token: root' http://127.0.0.1:8200/v1/secret/data/test
  docker stop dev
}

start_nodes() {
  # shellcheck disable=SC2016 # The example expands it.
  follow operate/docker 'openssl rand' 's/username=admin/& password=$(sed -n s,^ADMIN_PASSWORD=,,p .env)/'
  eventually has_voters 3
  conclave kv put secret/test value=hello
  eventually prints '\.snap$' docker compose exec -T conclave-2 ls /vault/backups
  docker compose exec -T conclave-1 test -s /vault/logs/audit.log
  docker compose exec -T conclave-1 touch /vault/logs/kept
}

recreate_nodes() {
  cd ops/docker || return
  follow operate/docker 'force-recreate'
  docker compose down
  docker compose up --wait
  docker compose exec -T conclave-1 test -f /vault/logs/kept
  test -z "$(docker volume ls --quiet --filter dangling=true)"
  prints '^hello$' conclave kv get -address=http://127.0.0.1:8220 -field=value secret/test
}

PATH=$PATH:/work/target/dist
