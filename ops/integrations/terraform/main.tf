# Gives an application its own mount and policy, and copies a password there without storing it in
# the state. The provider reads VAULT_ADDR, VAULT_CACERT and VAULT_TOKEN.
terraform {
  required_version = ">= 1.11"
  required_providers {
    vault = {
      source  = "hashicorp/vault"
      version = ">= 5.0"
    }
  }
}

resource "vault_mount" "shop" {
  path    = "shop"
  type    = "kv"
  options = { version = "2" }
}

resource "vault_policy" "shop" {
  name   = "shop"
  policy = <<-EOT
    path "${vault_mount.shop.path}/data/*" { capabilities = ["read"] }
  EOT
}

ephemeral "vault_kv_secret_v2" "deploy" {
  mount = "secret"
  name  = "deploy"
}

resource "vault_kv_secret_v2" "settings" {
  mount        = vault_mount.shop.path
  name         = "settings"
  data_json_wo = jsonencode({ password = ephemeral.vault_kv_secret_v2.deploy.data.password })
  # Increase this number to write the secret again.
  data_json_wo_version = 1
}
