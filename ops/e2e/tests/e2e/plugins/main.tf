variable "command" { type = string }
variable "sha256" { type = string }

resource "vault_plugin" "test" {
  type    = "secret"
  name    = "test"
  version = "v1.0.0"
  command = var.command
  sha256  = var.sha256
  args    = ["secret"]
  env     = ["REGION=east"]
}

resource "vault_plugin_pinned_version" "test" {
  type    = vault_plugin.test.type
  name    = vault_plugin.test.name
  version = vault_plugin.test.version
}

resource "vault_mount" "test" {
  path           = "test"
  type           = vault_plugin_pinned_version.test.name
  plugin_version = vault_plugin_pinned_version.test.version
}
