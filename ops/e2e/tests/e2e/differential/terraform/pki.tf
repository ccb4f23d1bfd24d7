# A root CA and an intermediate CA with name constraints, and an imported CA.

output "pki" {
  value = ["pki/issuer/root", "pki/key/root", "issuing/roles/web"]
}

resource "vault_mount" "pki" {
  for_each = toset(["pki", "issuing", "imported", "other"])
  path     = each.key
  type     = "pki"
}

resource "vault_pki_secret_backend_key" "root" {
  backend  = vault_mount.pki["pki"].path
  type     = "internal"
  key_name = "root"
  key_type = "ec"
  key_bits = 256
}

data "vault_pki_secret_backend_key" "root" {
  backend = vault_mount.pki["pki"].path
  key_ref = vault_pki_secret_backend_key.root.key_id
}

data "vault_pki_secret_backend_keys" "root" {
  backend = vault_pki_secret_backend_key.root.backend
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend                   = vault_mount.pki["pki"].path
  type                      = "existing"
  key_ref                   = vault_pki_secret_backend_key.root.key_id
  issuer_name               = "root"
  common_name               = "Root CA"
  ttl                       = "720h"
  not_before_duration       = "1m"
  key_usage                 = ["DigitalSignature"]
  permitted_dns_domains     = ["example.com"]
  excluded_dns_domains      = ["lab.example.com", "test.example.com"]
  permitted_ip_ranges       = ["10.0.0.0/8"]
  excluded_ip_ranges        = ["10.9.0.0/16"]
  permitted_email_addresses = ["example.com"]
  excluded_email_addresses  = ["guest@example.com"]
  permitted_uri_domains     = [".example.com"]
  excluded_uri_domains      = [".lab.example.com"]
}

data "vault_pki_secret_backend_issuer" "root" {
  backend    = vault_mount.pki["pki"].path
  issuer_ref = vault_pki_secret_backend_root_cert.root.issuer_id
}

data "vault_pki_secret_backend_issuers" "root" {
  backend = vault_pki_secret_backend_root_cert.root.backend
}

resource "vault_pki_secret_backend_intermediate_cert_request" "issuing" {
  backend     = vault_mount.pki["issuing"].path
  type        = "internal"
  common_name = "Issuing CA"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_root_sign_intermediate" "issuing" {
  backend              = vault_mount.pki["pki"].path
  issuer_ref           = vault_pki_secret_backend_root_cert.root.issuer_name
  csr                  = vault_pki_secret_backend_intermediate_cert_request.issuing.csr
  common_name          = "Issuing CA"
  ttl                  = "240h"
  key_usage            = ["DigitalSignature"]
  excluded_dns_domains = ["admin.example.com"]
}

resource "vault_pki_secret_backend_intermediate_set_signed" "issuing" {
  backend     = vault_mount.pki["issuing"].path
  certificate = vault_pki_secret_backend_root_sign_intermediate.issuing.certificate
}

resource "vault_pki_secret_backend_issuer" "issuing" {
  backend                 = vault_mount.pki["issuing"].path
  issuer_ref              = vault_pki_secret_backend_intermediate_set_signed.issuing.imported_issuers[0]
  issuer_name             = "issuing"
  leaf_not_after_behavior = "truncate"
}

resource "vault_pki_secret_backend_config_issuers" "issuing" {
  backend                       = vault_mount.pki["issuing"].path
  default                       = vault_pki_secret_backend_issuer.issuing.issuer_id
  default_follows_latest_issuer = true
}

resource "vault_pki_secret_backend_config_cluster" "issuing" {
  backend  = vault_mount.pki["issuing"].path
  path     = "https://conclave.example.com/v1/issuing"
  aia_path = "http://conclave.example.com/v1/issuing"
}

resource "vault_pki_secret_backend_config_urls" "issuing" {
  backend              = vault_pki_secret_backend_config_cluster.issuing.backend
  enable_templating    = true
  issuing_certificates = ["{{cluster_aia_path}}/issuer/{{issuer_id}}/der"]
}

resource "vault_pki_secret_backend_crl_config" "issuing" {
  backend         = vault_mount.pki["issuing"].path
  expiry          = "48h"
  auto_rebuild    = true
  enable_delta    = true
  max_crl_entries = 1000
}

resource "vault_pki_secret_backend_config_auto_tidy" "issuing" {
  backend         = vault_mount.pki["issuing"].path
  enabled         = true
  tidy_cert_store = true
  safety_buffer   = "48h"
}

resource "vault_pki_secret_backend_config_acme" "issuing" {
  backend                       = vault_pki_secret_backend_config_cluster.issuing.backend
  enabled                       = true
  eab_policy                    = "always-required"
  max_ttl                       = local.day
  challenge_permitted_ip_ranges = ["10.0.0.0/8"]
  challenge_excluded_ip_ranges  = ["10.9.0.0/16"]
}

resource "vault_pki_secret_backend_acme_eab" "issuing" {
  backend = vault_pki_secret_backend_config_acme.issuing.backend
}

resource "vault_pki_secret_backend_role" "web" {
  backend              = vault_mount.pki["issuing"].path
  name                 = "web"
  issuer_ref           = vault_pki_secret_backend_issuer.issuing.issuer_name
  key_type             = "ec"
  key_bits             = 256
  allowed_domains      = ["example.com"]
  allow_subdomains     = true
  allowed_user_ids     = ["shop", "changed"]
  allowed_uri_sans     = ["spiffe://*"]
  allowed_other_sans   = ["*"]
  ou                   = [""]
  use_csr_common_name  = false
  serial_number_source = "json"
  no_store_metadata    = true
  ttl                  = 3600

  policy_identifier {
    oid = "1.2.3.4"
    cps = "https://example.com/cps"
  }
}

resource "vault_pki_secret_backend_cert" "app" {
  backend     = vault_mount.pki["issuing"].path
  name        = vault_pki_secret_backend_role.web.name
  common_name = "app.example.com"
  user_ids    = ["shop"]
  revoke      = true
}

resource "vault_pki_secret_backend_intermediate_cert_request" "www" {
  backend     = vault_mount.pki["pki"].path
  type        = "exported"
  common_name = "www.example.com"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_sign" "www" {
  backend     = vault_mount.pki["issuing"].path
  name        = vault_pki_secret_backend_role.web.name
  csr         = vault_pki_secret_backend_intermediate_cert_request.www.csr
  common_name = "www.example.com"
}

resource "vault_pki_secret_backend_config_ca" "imported" {
  backend    = vault_mount.pki["imported"].path
  pem_bundle = vault_pki_secret_backend_root_cert.root.certificate
}

# Nothing depends on these, so the second apply can change all their attributes.

resource "vault_pki_secret_backend_root_cert" "other" {
  backend     = vault_mount.pki["other"].path
  type        = "exported"
  common_name = "Other CA"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_intermediate_cert_request" "other" {
  backend     = vault_mount.pki["other"].path
  type        = "exported"
  common_name = "Other CA"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_root_sign_intermediate" "other" {
  backend     = vault_mount.pki["pki"].path
  issuer_ref  = vault_pki_secret_backend_root_cert.root.issuer_name
  csr         = vault_pki_secret_backend_intermediate_cert_request.www.csr
  common_name = "Other CA"
  ttl         = "1h"
}

resource "vault_pki_secret_backend_role" "other" {
  backend    = vault_mount.pki["other"].path
  name       = "other"
  issuer_ref = "other"
  key_type   = "ec"
  key_bits   = 256
}
