# The transit and SSH engines.

output "keys" {
  value = ["transit/keys/orders", "transit/keys/releases", "ssh/roles/ops", "ssh/config/ca"]
}

resource "vault_mount" "transit" {
  path = "transit"
  type = "transit"
}

resource "vault_transit_secret_cache_config" "transit" {
  backend = vault_mount.transit.path
  size    = 500
}

resource "vault_transit_secret_backend_key" "orders" {
  backend            = vault_mount.transit.path
  name               = "orders"
  auto_rotate_period = local.day
  deletion_allowed   = true
}

data "vault_transit_encrypt" "order" {
  backend   = vault_mount.transit.path
  key       = vault_transit_secret_backend_key.orders.name
  plaintext = "order"
}

data "vault_transit_decrypt" "order" {
  backend    = vault_mount.transit.path
  key        = vault_transit_secret_backend_key.orders.name
  ciphertext = data.vault_transit_encrypt.order.ciphertext
}

resource "vault_transit_secret_backend_key" "releases" {
  backend          = vault_mount.transit.path
  name             = "releases"
  type             = "ml-dsa"
  parameter_set    = "44"
  deletion_allowed = true
}

data "vault_transit_sign" "release" {
  path  = vault_mount.transit.path
  name  = vault_transit_secret_backend_key.releases.name
  input = base64encode("release")
}

data "vault_transit_verify" "release" {
  path      = vault_mount.transit.path
  name      = vault_transit_secret_backend_key.releases.name
  input     = base64encode("release")
  signature = data.vault_transit_sign.release.signature

  lifecycle {
    postcondition {
      condition     = self.valid && data.vault_transit_decrypt.order.plaintext == "order"
      error_message = "Verification or decryption failed."
    }
  }
}

resource "vault_mount" "ssh" {
  path = "ssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "ssh" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ed25519"
}

resource "vault_ssh_secret_backend_role" "ops" {
  backend                  = vault_mount.ssh.path
  name                     = "ops"
  key_type                 = "ca"
  allow_user_certificates  = true
  allowed_users            = "ops"
  default_user             = "ops"
  default_user_template    = true
  allowed_domains_template = true
  allow_empty_principals   = true
  default_extensions       = { permit-pty = "" }
  ttl                      = 3600

  allowed_user_key_config {
    type    = "ed25519"
    lengths = [0]
  }
}

data "vault_ssh_secret_backend_sign" "ops" {
  path             = vault_mount.ssh.path
  name             = vault_ssh_secret_backend_role.ops.name
  public_key       = vault_ssh_secret_backend_ca.ssh.public_key
  valid_principals = "ops"
}
