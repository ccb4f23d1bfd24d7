terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

provider "vault" {}

resource "vault_mount" "apps" {
  path        = "apps"
  type        = "kv"
  description = "Application secrets"
  options     = { version = "2" }
}

resource "vault_kv_secret_backend_v2" "apps" {
  mount        = vault_mount.apps.path
  max_versions = 5
}

resource "vault_kv_secret_v2" "database" {
  mount     = vault_mount.apps.path
  name      = "shop/database"
  data_json = jsonencode({ user = "shop", password = "example" })
  custom_metadata {
    max_versions = 3
    data         = { owner = "shop" }
  }
}

resource "vault_mount" "legacy" {
  path                      = "legacy"
  type                      = "kv"
  default_lease_ttl_seconds = 600
  max_lease_ttl_seconds     = 3600
}

resource "vault_kv_secret" "legacy" {
  path      = "${vault_mount.legacy.path}/one"
  data_json = jsonencode({ key = "value" })
}

resource "vault_generic_secret" "legacy" {
  path      = "${vault_mount.legacy.path}/two"
  data_json = jsonencode({ key = "value" })
}

data "vault_policy_document" "shop" {
  rule {
    path         = "apps/data/shop/*"
    capabilities = ["read", "list"]
  }
}

resource "vault_policy" "shop" {
  name   = "shop"
  policy = data.vault_policy_document.shop.hcl
}

resource "vault_password_policy" "pin" {
  name   = "pin"
  policy = <<-EOT
    length = 6
    rule "charset" {
      charset = "0123456789"
    }
  EOT
}

resource "vault_auth_backend" "approle" {
  type = "approle"
  tune {
    default_lease_ttl  = "1h"
    max_lease_ttl      = "24h"
    listing_visibility = "unauth"
  }
}

resource "vault_approle_auth_backend_role" "shop" {
  backend               = vault_auth_backend.approle.path
  role_name             = "Shop"
  token_policies        = [vault_policy.shop.name]
  token_ttl             = 1800
  secret_id_bound_cidrs = ["127.0.0.0/8"]
}

resource "vault_approle_auth_backend_role_secret_id" "shop" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.shop.role_name
  metadata  = jsonencode({ host = "one" })
}

resource "vault_approle_auth_backend_login" "shop" {
  backend   = vault_auth_backend.approle.path
  role_id   = vault_approle_auth_backend_role.shop.role_id
  secret_id = vault_approle_auth_backend_role_secret_id.shop.secret_id
}

resource "vault_auth_backend" "userpass" {
  type = "userpass"
}

resource "vault_generic_endpoint" "ada" {
  path                 = "auth/${vault_auth_backend.userpass.path}/users/Ada.Byron"
  ignore_absent_fields = true
  data_json            = jsonencode({ password = "example", policies = ["shop"], ttl = 600 })
}

resource "vault_token_auth_backend_role" "jobs" {
  role_name         = "jobs"
  allowed_policies  = [vault_policy.shop.name]
  orphan            = true
  token_period      = 3600
  token_bound_cidrs = ["127.0.0.0/8"]
}

resource "vault_token" "job" {
  policies  = [vault_policy.shop.name]
  ttl       = "1h"
  renewable = true
  metadata  = { job = "nightly" }
}

resource "vault_identity_entity" "ada" {
  name     = "Ada"
  policies = [vault_policy.shop.name]
  metadata = { team = "shop" }
}

resource "vault_identity_entity_alias" "ada" {
  name           = "ada.byron"
  mount_accessor = vault_auth_backend.userpass.accessor
  canonical_id   = vault_identity_entity.ada.id
}

resource "vault_identity_group" "shop" {
  name              = "Shop"
  policies          = [vault_policy.shop.name]
  member_entity_ids = [vault_identity_entity.ada.id]
}

resource "vault_identity_group" "external" {
  name = "external"
  type = "external"
}

resource "vault_identity_group_alias" "external" {
  name           = "Engineering"
  mount_accessor = vault_auth_backend.userpass.accessor
  canonical_id   = vault_identity_group.external.id
}

resource "vault_identity_oidc_key" "shop" {
  name               = "shop"
  algorithm          = "ES256"
  allowed_client_ids = ["*"]
}

resource "vault_identity_oidc_role" "shop" {
  name = "shop"
  key  = vault_identity_oidc_key.shop.name
  ttl  = 3600
}

resource "vault_identity_oidc_client" "shop" {
  name          = "shop"
  key           = vault_identity_oidc_key.shop.name
  redirect_uris = ["http://127.0.0.1:8250/callback"]
  assignments   = ["allow_all"]
  id_token_ttl  = 600
}

resource "vault_identity_mfa_totp" "phone" {
  issuer = "Example"
}

resource "vault_quota_rate_limit" "logins" {
  name = "logins"
  path = "auth/${vault_auth_backend.approle.path}/"
  rate = 100
}

resource "vault_audit_request_header" "forwarded" {
  name = "X-Forwarded-For"
  hmac = false
}

resource "vault_namespace" "team" {
  path = "team"
}

resource "vault_mount" "team" {
  namespace = vault_namespace.team.path
  path      = "kv"
  type      = "kv-v2"
}

resource "vault_mount" "transit" {
  path = "transit"
  type = "transit"
}

resource "vault_transit_secret_backend_key" "orders" {
  backend          = vault_mount.transit.path
  name             = "orders"
  deletion_allowed = true
}

resource "vault_jwt_auth_backend" "ci" {
  path                   = "ci"
  bound_issuer           = "ci"
  jwt_validation_pubkeys = ["-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEARAt/OU64CIqt0XcIkysGzhFWIjlnHk+diwgCHhRZyp0=\n-----END PUBLIC KEY-----"]
}

resource "vault_jwt_auth_backend_role" "deploy" {
  backend         = vault_jwt_auth_backend.ci.path
  role_name       = "deploy"
  role_type       = "jwt"
  user_claim      = "sub"
  bound_audiences = ["app"]
  bound_claims    = { ref = "main" }
  token_policies  = [vault_policy.shop.name]
}

resource "vault_mount" "database" {
  path = "database"
  type = "database"
}

resource "vault_database_secret_backend_connection" "orders" {
  backend           = vault_mount.database.path
  name              = "orders"
  allowed_roles     = ["reader"]
  verify_connection = false
  postgresql {
    connection_url = "postgresql://{{username}}:{{password}}@127.0.0.1:1/orders"
    username       = "admin"
    password       = "example"
  }
}

resource "vault_database_secret_backend_role" "reader" {
  backend             = vault_mount.database.path
  name                = "reader"
  db_name             = vault_database_secret_backend_connection.orders.name
  creation_statements = ["CREATE ROLE \"{{name}}\""]
  default_ttl         = 3600
}

resource "vault_mount" "pki" {
  path = "pki"
  type = "pki"
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend     = vault_mount.pki.path
  type        = "internal"
  common_name = "Root"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_issuer" "root" {
  backend     = vault_mount.pki.path
  issuer_ref  = vault_pki_secret_backend_root_cert.root.issuer_id
  issuer_name = "root"
}

resource "vault_pki_secret_backend_role" "web" {
  backend          = vault_mount.pki.path
  name             = "web"
  issuer_ref       = vault_pki_secret_backend_issuer.root.issuer_name
  allowed_domains  = ["example.com"]
  allow_subdomains = true
  ttl              = 3600

  policy_identifier {
    oid = "1.2.3.4"
    cps = "https://example.com/cps"
  }
}

resource "vault_pki_secret_backend_cert" "app" {
  backend     = vault_mount.pki.path
  name        = vault_pki_secret_backend_role.web.name
  common_name = "app.example.com"
  revoke      = true
}
