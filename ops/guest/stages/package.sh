# shellcheck shell=bash
# docs/operate/install.md and docs/operate/manual-cluster.md with the Debian package. The first node runs from the
# packaged unit. The others run from copies with their own directories and loopback addresses.

main() {
  step 'Build both packages' build_packages
  step 'Boot' boot
  step 'Install the previous release' guest install_released
  step 'Start three nodes' guest start_released
  step 'Initialize the cluster' guest initialize_released
  step 'Upgrade one node at a time' guest upgrade
  step 'Create an administrator' guest create_administrator
  step 'Reload valid and invalid configurations' guest reload
  step 'Schedule backups' guest schedule_backups
  step 'Reboot' reboot_guest
  step 'Read the secret again' guest check_cluster
  step 'Change the members' guest change_members
  step 'Recover from a lost quorum' guest recover
  step 'Remove the package' guest remove_package
}

build_packages() {
  "$XTASK" dist --uncompressed --programs "$RELEASED" --output "$PAYLOAD/released/target/packages"
  "$XTASK" dist --uncompressed --programs "$PAYLOAD/target/dist" --output "$PAYLOAD/target/packages"
}

install_released() {
  cd released || return
  follow operate/install 'apt install'
  fails inactive systemctl is-active conclave
}

# The previous release has no init token, and lacks options for rotating the audit file.
start_released() {
  start_nodes '/^init_token_file/d; /rotate_/d'
}

initialize_released() {
  initialize 's/^CONCLAVE_TOKEN=.*\) //'
}

# start_nodes [SED_SCRIPT]: the script changes each node's configuration.
start_nodes() {
  cd ~ || return
  (follow operate/manual-cluster 'openssl req' && follow operate/manual-cluster '> seal.key')
  for node in 2 3; do
    install -d -m 750 -g conclave "/etc/conclave-$node"
    sed -E "$(as_node $node); s/(Directory=conclave)$/\1-$node/" /usr/lib/systemd/system/conclave.service \
      >"/etc/systemd/system/conclave-$node.service"
  done
  for node in 1 2 3; do
    echo "127.0.0.$node conclave-$node.example.com" >>/etc/hosts
  done
  for node in 1 2 3; do
    follow operate/manual-cluster 'conclave seal.key' "$(as_node $node)"
    follow operate/manual-cluster 'conclave-1.crt' "$(as_node $node)"
    # With the page's own certificates. The backups follow in a later step.
    example operate/manual-cluster retry_join | sed -E -e "$(as_node $node)" -e "${1:-}" -e '
      s/tls_auto .*/tls_cert_file = "api.crt"\n  tls_key_file = "api.key"/; /^backup/,$d' >"/etc/$(unit $node)/conclave.hcl"
    follow operate/manual-cluster 'enable --now' "$(as_node $node)"
  done
}

# A sed script that adapts an example to one node.
as_node() {
  printf '%s\n' "/retry_join/! s/conclave-1/conclave-$1/" "s/0\.0\.0\.0/127.0.0.$1/" \
    "s,(/etc/|/var/lib/|/var/log/|--now |restart )conclave,\1$(unit "$1"),"
}

unit() {
  if [ "$1" = 1 ]; then echo conclave; else echo "conclave-$1"; fi
}

# initialize [SED_SCRIPT]: the script changes the example of `operator init`.
initialize() {
  cd ~ || return
  follow operate/manual-cluster 'operator init' "/api-ca.crt/d; ${1:-}" >init.txt
  follow operate/manual-cluster 'the root token' "s/\.\.\./$(sed -n 's/^.*Root Token: *//Ip' init.txt)/"
  declare -p CONCLAVE_ADDR CONCLAVE_CACERT CONCLAVE_TOKEN | sed 's/^declare -x/export/' >variables
  eventually has_voters 3
  follow operate/manual-cluster 'secret/test'
}

create_administrator() {
  log_in
  # The cluster raises its feature level soon after the last node's upgrade.
  eventually follow operate/manual-cluster 'operator safeguards'
  follow operate/manual-cluster 'policy write' "s/password=-/password=correct-horse/"
  follow operate/manual-cluster 'method=userpass' 's/username=anna/& password=correct-horse/'
}

log_in() {
  # shellcheck source=/dev/null
  source ~/variables
}

check_cluster() {
  log_in
  for node in 1 2 3; do
    eventually prints '^hello$' conclave kv get -field=value \
      -address="https://conclave-$node.example.com:8200" secret/test
  done
  has_voters 3
}

upgrade() {
  local process version
  process=$(systemctl show -P MainPID conclave)
  cp /etc/conclave/conclave.hcl ~/before.hcl
  follow operate/install 'apt install'
  cmp ~/before.hcl /etc/conclave/conclave.hcl
  prints "^$process$" systemctl show -P MainPID conclave
  version=$(conclaved --version)
  for node in 3 2 1; do
    restart $node
    prints "\"conclave_version\":\"${version#* }\"" curl -sS --cacert ~/ca.crt \
      "https://conclave-$node.example.com:8200/v1/sys/health"
  done
  check_cluster
}

restart() {
  cd ~ || return
  follow operate/autopilot 'systemctl restart' "$(as_node "$1")"
}

reload() {
  local process
  process=$(systemctl show -P MainPID conclave)
  follow operate/manual-cluster 'systemctl reload'
  echo 'log_level = "loud"' >/etc/conclave/invalid.hcl
  fails 'failed' systemctl reload conclave
  rm /etc/conclave/invalid.hcl
  chmod g-r /etc/conclave/api.key
  fails 'failed' systemctl reload conclave
  chmod g+r /etc/conclave/api.key

  mv /var/log/conclave/audit.log{,.1}
  systemctl reload conclave
  eventually test -f /var/log/conclave/audit.log
  prints "^$process$" systemctl show -P MainPID conclave
}

schedule_backups() {
  log_in
  follow operate/backup 'install -d'
  for node in 1 2 3; do
    # Only the first block: the second names a bucket.
    example operate/backup 'backup "hourly"' | sed -n '1,/^}/p' >~/hourly
    sed 's/hourly/forbidden/; s,/mnt/,/srv/,' ~/hourly | cat ~/hourly - >"/etc/$(unit $node)/backup.hcl"
    restart $node
  done
  eventually compgen -G '/mnt/backups/*.snap'
  conclaved snapshot verify "$(compgen -G '/mnt/backups/*.snap' | sed -n 1p)"
  eventually prints ReadWritePaths conclave read sys/storage/raft/snapshot-auto/status/forbidden
}

change_members() {
  log_in
  follow operate/autopilot 'members demote'
  eventually has_voters 2
}

recover() {
  log_in
  systemctl stop conclave conclave-2
  for command in server 'recover --confirm' 'rejoin --yes'; do
    # shellcheck disable=SC2086 # The command has several words.
    fails "sudo -u 'conclave'" sudo conclaved $command --config /etc/conclave
  done
  follow operate/backup '--confirm'
  systemctl start conclave
  eventually has_voters 1
  follow operate/backup 'conclaved rejoin' "$(as_node 2)" <<<yes
  systemctl start conclave-2
  eventually has_voters 2
  prints '^hello$' conclave kv get -field=value secret/test
}

remove_package() {
  apt-get --yes purge conclave
  fails inactive systemctl is-active conclave
  test -f /var/lib/conclave/node/identity
}
