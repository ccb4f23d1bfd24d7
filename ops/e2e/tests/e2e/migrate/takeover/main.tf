# Applied to Vault, and planned against Conclave after the takeover.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

provider "vault" {}

resource "vault_policy" "app" {
  name   = "terraform-app"
  policy = "path \"terraform-kv/data/*\" { capabilities = [\"read\"] }"
}

resource "vault_mount" "kv" {
  path        = "terraform-kv"
  type        = "kv"
  description = "Application secrets"
  options     = { version = "2" }
}

resource "vault_kv_secret_v2" "app" {
  mount     = vault_mount.kv.path
  name      = "app"
  data_json = jsonencode({ password = "canary-terraform" })
  custom_metadata {
    max_versions = 5
    data         = { owner = "shop" }
  }
}

resource "vault_auth_backend" "approle" {
  type = "approle"
  path = "terraform-approle"
  tune {
    max_lease_ttl      = "24h"
    listing_visibility = "unauth"
  }
}

resource "vault_approle_auth_backend_role" "app" {
  backend        = vault_auth_backend.approle.path
  role_name      = "app"
  token_policies = [vault_policy.app.name]
  token_ttl      = 3600
}

resource "vault_approle_auth_backend_role_secret_id" "app" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.app.role_name
}

resource "vault_token_auth_backend_role" "ci" {
  role_name        = "terraform-ci"
  allowed_policies = [vault_policy.app.name]
  orphan           = true
}

resource "vault_identity_entity" "app" {
  name     = "terraform-app"
  policies = [vault_policy.app.name]
}

resource "vault_identity_entity_alias" "app" {
  name           = vault_approle_auth_backend_role.app.role_id
  mount_accessor = vault_auth_backend.approle.accessor
  canonical_id   = vault_identity_entity.app.id
}

resource "vault_identity_group" "shop" {
  name              = "terraform-shop"
  member_entity_ids = [vault_identity_entity.app.id]
}

resource "vault_mount" "transit" {
  path = "terraform-transit"
  type = "transit"
}

resource "vault_transit_secret_backend_key" "orders" {
  backend = vault_mount.transit.path
  name    = "orders"
}

resource "vault_mount" "pki" {
  path                  = "terraform-pki"
  type                  = "pki"
  max_lease_ttl_seconds = 86400
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend     = vault_mount.pki.path
  type        = "internal"
  common_name = "Terraform root"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_role" "web" {
  backend          = vault_mount.pki.path
  name             = "web"
  allowed_domains  = ["example.com"]
  allow_subdomains = true
}
