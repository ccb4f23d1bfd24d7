# shellcheck shell=bash
# docs/start/first-server.md with the Debian package, and the same with the image.

main() {
  step 'Build the package' "$XTASK" dist --uncompressed --programs "$PAYLOAD/target/dist" \
    --output "$PAYLOAD/target/packages"
  step 'Boot' boot
  step 'Install the package' guest install_package
  step 'Set up a server' guest set_up
  step 'Set up another in a container' guest set_up_container
  step 'Reboot' reboot_guest
  step 'Read from the container' guest check_container
  step 'Recover an administrator' guest recover
  step 'Grow to three nodes' guest grow
  step 'Replace the first node' guest replace
}

install_package() {
  follow operate/install 'apt install'
}

set_up() {
  conclaved setup --address localhost --admin anna --format json >~/service.json
  eval "$(jq -r .start ~/service.json)"
  accept "$(jq -r .link ~/service.json)"
  conclave kv put secret/test value=service
  eventually compgen -G '/var/backups/conclave/*.snap'
  test -z "$(find /var/{lib,log,backups}/conclave ! -user conclave)"
  prints '^root conclave 640$' stat -c '%U %G %a' /etc/conclave/seal.key
}

set_up_container() {
  systemctl start docker
  follow operate/docker 'build-context'
  follow operate/docker 'conclave setup' 's/ -it / /; s/8200-8201/8300-8301/g; s/docker run/& --pull=never/
    s,conclave setup,& --address localhost:8300 --admin ben --format json >~/container.json,'
  accept "$(jq -r .link ~/container.json)"
  conclave kv put secret/test value=container
}

check_container() {
  systemctl start docker
  eventually prints '^container$' conclave kv get -field=value secret/test
  accept "$(docker exec -i conclave conclaved recover-admin ben <~/container.json)"
  docker stop conclave
}

recover() {
  eventually curl -fsS --cacert /var/lib/conclave/tls/api-ca.crt https://localhost:8200/v1/sys/health
  accept "$(follow start/first-server 'recover-admin' <~/service.json)"
  prints '^service$' conclave kv get -field=value secret/test
}

grow() {
  for node in 2 3; do
    eval "$(follow start/first-server 'add-node') --dir /srv/node-$node --address 127.0.0.$node --yes"
    systemd-run conclaved server --config "/srv/node-$node"
  done
  eventually has_voters 3
}

# The packaged service joins, with a backup directory that its sandbox does not allow by default.
replace() {
  apt-get --yes purge conclave
  rm -rf /etc/conclave /var/{lib,log}/conclave
  install_package
  eventually curl -fsSk 'https://127.0.0.2:8200/v1/sys/health?standbyok=true'
  eval "$(conclaved add-node --dir /srv/node-2) --address localhost --backup-dir /srv/backups --format json" >~/joined.json
  eval "$(jq -r .start ~/joined.json)"
  eventually prints '^service$' conclave kv get -field=value secret/test
  eventually has_voters 3
  nsenter --mount --target "$(systemctl show -P MainPID conclave)" setpriv --reuid conclave touch /srv/backups/test
}

accept() {
  eventually curl -fsSk "${1%%/ui/*}/v1/sys/health"
  conclave login "$1" <<<'correct horse battery'
}
