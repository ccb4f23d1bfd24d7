# Mounts with the secrets and keys in them, for a test that destroys and restores them.
terraform {
  required_providers {
    vault = {
      source = "hashicorp/vault"
    }
  }
}

resource "vault_mount" "shop" {
  path                  = "shop"
  type                  = "kv"
  description           = "The shop's secrets"
  max_lease_ttl_seconds = 7200
  options               = { version = "2" }
}

resource "vault_kv_secret_v2" "shop" {
  for_each            = { db = false, "api/key" = true }
  mount               = vault_mount.shop.path
  name                = each.key
  delete_all_versions = each.value
  data_json           = jsonencode({ password = each.key })
}

resource "vault_mount" "legacy" {
  path = "legacy"
  type = "kv"
}

resource "vault_kv_secret" "legacy" {
  path      = "${vault_mount.legacy.path}/db"
  data_json = jsonencode({ password = "old" })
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

resource "vault_policy" "shop" {
  name   = "shop"
  policy = "path \"shop/data/*\" { capabilities = [\"read\"] }"
}
