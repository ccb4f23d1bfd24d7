# shellcheck shell=bash
# docs/use/orchestrators.md#docker-swarm, with a development server.

main() {
  step 'Build the images' build_images
  step 'Boot' boot
  step 'Start a swarm, a server and the agent' guest start_manager
  step 'Give a service its secret' guest create_service
  step 'Update the secret' guest update_service
  step 'Refuse it to another service' guest refuse_other_service
}

start_manager() {
  systemctl start docker
  docker load --input idle.tar
  docker swarm init --advertise-addr eth0
  systemd-run /work/target/dist/conclave server -dev -dev-root-token-id=root -dev-no-store-token
  eventually conclave kv put secret/swarm/web/tls key=first

  echo 'path "secret/data/swarm/*" { capabilities = ["read"] }' | conclave policy write swarm -
  conclave token create -policy=swarm -field=token >/root/token
  example use/orchestrators docker_plugin >/root/agent.hcl
  cat >>/root/agent.hcl <<HCL
vault { address = "$CONCLAVE_ADDR" }
auto_auth {
  method "token_file" { config = { token_file_path = "/root/token" } }
}
HCL
  systemd-run /work/target/dist/conclave agent -config=/root/agent.hcl
  eventually test -S /run/docker/plugins/conclave.sock
}

create_service() {
  follow use/orchestrators 'docker secret create' 's, nginx$, --detach --no-resolve-image localhost/pause,'
  eventually prints '^first$' secret_of_task
}

update_service() {
  conclave kv put secret/swarm/web/tls key=second
  docker service update --force --detach --no-resolve-image web
  eventually prints '^second$' secret_of_task
}

secret_of_task() {
  docker exec "$(docker ps --quiet --latest --filter name=web)" cat /run/secrets/web-key
}

refuse_other_service() {
  docker service create --name other --secret web-key --restart-condition none \
    --detach --no-resolve-image localhost/pause
  eventually prints 'secret' docker service ps --no-trunc --format '{{.Error}}' other
  test -z "$(docker ps --quiet --filter name=other)"
}

PATH=$PATH:/work/target/dist
export CONCLAVE_ADDR=http://127.0.0.1:8200 CONCLAVE_TOKEN=root
