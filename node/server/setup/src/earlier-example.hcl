# One node that listens on loopback. For a cluster, see docs/operate/production.md in the source tree.

listener "tcp" {
  address = "127.0.0.1:8200"

  # Without these, the node serves a temporary self-signed certificate.
  # tls_cert_file = "api.crt"
  # tls_key_file  = "api.key"
}

storage "raft" {
  path = "/var/lib/conclave"
}
