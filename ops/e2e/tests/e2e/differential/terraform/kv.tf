# The KV engines, and the generic resources.

output "kv" {
  value = ["apps/metadata/shop/database", "legacy/one", "legacy/two"]
}

resource "vault_mount" "apps" {
  path                        = "apps"
  type                        = "kv"
  description                 = "Application secrets"
  options                     = { version = "2" }
  seal_wrap                   = true
  external_entropy_access     = true
  listing_visibility          = "unauth"
  audit_non_hmac_request_keys = ["version"]
  passthrough_request_headers = ["X-Trace", "Accept"]
}

resource "vault_kv_secret_backend_v2" "apps" {
  mount                = vault_mount.apps.path
  max_versions         = 5
  delete_version_after = local.day
}

resource "vault_kv_secret_v2" "database" {
  mount     = vault_kv_secret_backend_v2.apps.mount
  name      = "shop/database"
  data_json = jsonencode({ user = "shop", password = "example" })
  custom_metadata {
    max_versions = 3
    data         = { owner = "shop" }
  }
}

data "vault_kv_secret_v2" "database" {
  mount = vault_mount.apps.path
  name  = vault_kv_secret_v2.database.name
}

data "vault_kv_secret_subkeys_v2" "database" {
  mount = vault_mount.apps.path
  name  = vault_kv_secret_v2.database.name
}

data "vault_kv_secrets_list_v2" "apps" {
  mount = vault_kv_secret_v2.database.mount
}

ephemeral "vault_kv_secret_v2" "database" {
  mount    = vault_mount.apps.path
  mount_id = vault_kv_secret_v2.database.id
  name     = vault_kv_secret_v2.database.name
}

resource "vault_mount" "legacy" {
  path                      = "legacy"
  type                      = "kv"
  default_lease_ttl_seconds = 600
  max_lease_ttl_seconds     = 3600
}

resource "vault_kv_secret" "one" {
  path      = "${vault_mount.legacy.path}/one"
  data_json = jsonencode({ key = "value" })
}

data "vault_kv_secret" "one" {
  path = vault_kv_secret.one.path
}

data "vault_kv_secrets_list" "legacy" {
  path       = vault_mount.legacy.path
  depends_on = [vault_kv_secret.one, vault_generic_secret.two]
}

resource "vault_generic_secret" "two" {
  path      = "${vault_mount.legacy.path}/two"
  data_json = jsonencode({ key = "value" })
}

data "vault_generic_secret" "two" {
  path = vault_generic_secret.two.path
}

ephemeral "vault_generic_secret" "two" {
  path     = vault_generic_secret.two.path
  mount_id = vault_generic_secret.two.id
}

ephemeral "vault_generic_endpoint" "random" {
  path         = "sys/tools/random"
  data_json    = jsonencode({ bytes = 8 })
  write_fields = ["random_bytes"]
}
