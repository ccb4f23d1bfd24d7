# shellcheck shell=bash
# docs/start/ci-job.md and docs/operate/plugins.md on Debian 12, with the three nodes of the package stage.
# shellcheck source=/dev/null
source ops/guest/stages/package.sh

main() {
  step 'Build the package' build_payload
  step 'Boot' boot
  step 'Install it on Linux 6.1' guest install_package
  step 'Start three nodes' guest start_nodes
  step 'Initialize the cluster' guest initialize
  step 'Create an administrator' guest create_administrator
  step 'Mount a plugin' guest mount_plugin
  step 'Run the CI job, and kill the leader' guest run_job
  step 'Use the plugin again, and check the nodes' guest check_nodes
}

build_payload() {
  "$XTASK" dist --uncompressed --programs "$PAYLOAD/target/dist" --output "$PAYLOAD/target/packages"
  cp ops/xtask/src/ci-system.sh "$PAYLOAD"
  cp "$PLUGIN" "$PAYLOAD/test-plugin"
}

install_package() {
  prints '^6\.1\.' uname -r
  follow operate/install 'apt install'
  install -d /usr/local/lib/conclave/plugins
  for node in 1 2 3; do
    example operate/plugins 'plugin_directory = "/usr' | install -D -m 644 /dev/stdin "/etc/$(unit $node)/plugins.hcl"
  done
}

mount_plugin() {
  log_in
  follow operate/plugins 'sudo install' \
    's/vault-plugin-auth-kerberos/test-plugin/; s/auth kerberos/-args=secret secret test/; s/auth enable.*/secrets enable test/'
  conclave write test/items/a value=b
}

run_job() {
  local leader deadline
  log_in
  export PGHOST=127.0.0.1 PGPORT=5432 ADMIN_PASSWORD=administrator
  pg_ctlcluster --skip-systemctl-redirect 15 main start
  sudo -iu postgres psql -c "ALTER ROLE postgres PASSWORD '$ADMIN_PASSWORD'"
  source ci-system.sh
  follow start/ci-job 'auth enable jwt'
  leader=$(curl -sS --cacert ~/ca.crt https://conclave-1.example.com:8200/v1/sys/leader |
    jq -r .leader_address | grep -oP 'conclave-\K\d')
  LEADER_PID=$(systemctl show -P MainPID "$(unit "$leader")")
  prints '^conclave$' ps -o user= "$LEADER_PID"

  follow start/ci-job 'conclave login' >job.txt
  grep '^v-jwt-' job.txt
  grep '^vault:v1:' job.txt
  deadline=$((SECONDS + PATIENCE))
  follow start/ci-job 'kill -9' "s/sleep 1/&; ((SECONDS < $deadline))/"
  fails 'password authentication failed' psql postgres -c ''
}

check_nodes() {
  check_cluster
  eventually prints '^b$' conclave read -field=value test/items/a
  conclave read -format=json sys/host-info | jq -e '.data.cpu_times[0].user > 0'
  journalctl --unit 'conclave*' --output cat >nodes.log
  grep 'conclaved is up' nodes.log
  fails '^0$' grep -cE 'panicked|crashed|cannot run|plugins are disabled' nodes.log
}
