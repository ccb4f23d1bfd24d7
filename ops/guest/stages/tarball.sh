# shellcheck shell=bash
# docs/operate/install.md with the tarball and its configuration.

main() {
  step 'Build the tarball' build_tarball
  step 'Boot' boot
  step 'Install it and start a node' guest start_node
  step 'Start a database driver' guest start_driver
  step 'Reload with an audit file' guest reload
}

build_tarball() {
  "$XTASK" dist --uncompressed --programs "$PAYLOAD/target/dist" --output "$PAYLOAD/target/packages"
  gzip -1 "$PAYLOAD"/target/packages/*.tar
}

start_node() {
  follow operate/install 'tar -xf'
  fails "sudo -u 'conclave'" sudo conclaved server --config /etc/conclave
  follow operate/manual-cluster 'enable --now'
  fails init-token-file conclave operator init
  follow operate/install 'operator init' 's/$/ -key-shares=1 -key-threshold=1 -format=json/' >init.json
  conclave operator unseal "$(jq -r '.unseal_keys_b64[0]' init.json)"
  eventually conclave status
  eventually compgen -G '/var/backups/conclave/*.snap'
}

# The driver's process must get as far as connecting, within the unit's restrictions.
start_driver() {
  conclave login -no-print "$(jq -r .root_token init.json)"
  conclave secrets enable database
  fails 'refused' conclave write database/config/closed plugin_name=postgresql-database-plugin \
    connection_url=postgresql://user:password@127.0.0.1:5432/postgres
}

reload() {
  mv /var/log/conclave/audit.log{,.1}
  mkdir /var/log/conclave/audit.log
  fails 'failed' systemctl reload conclave
  eventually prints '^conclaved: .*audit' journalctl --unit conclave --output cat
  rmdir /var/log/conclave/audit.log
  follow operate/manual-cluster 'systemctl reload'
  test -f /var/log/conclave/audit.log
}

export CONCLAVE_SKIP_VERIFY=true
