# shellcheck shell=bash
# docs/install.md with the tarball and its configuration.

main() {
  step 'Build the tarball' build_tarball
  step 'Boot' boot
  step 'Install it and start a node' guest start_node
  step 'Start a database driver' guest start_driver
}

build_tarball() {
  "$XTASK" dist --uncompressed --programs "$PAYLOAD/target/dist" --output "$PAYLOAD/target/packages"
  gzip -1 "$PAYLOAD"/target/packages/*.tar
}

start_node() {
  follow install 'tar -xf'
  fails "sudo -u 'conclave'" sudo conclaved server --config /etc/conclave
  follow production 'enable --now'
  conclave operator init -key-shares=1 -key-threshold=1 -format=json >init.json
  conclave operator unseal "$(jq -r '.unseal_keys_b64[0]' init.json)"
  eventually conclave status
  follow production 'systemctl reload'
}

# The driver's process must get as far as connecting, within the unit's restrictions.
start_driver() {
  conclave login -no-print "$(jq -r .root_token init.json)"
  conclave secrets enable database
  fails 'refused' conclave write database/config/closed plugin_name=postgresql-database-plugin \
    connection_url=postgresql://user:password@127.0.0.1:5432/postgres
}

export CONCLAVE_SKIP_VERIFY=true
