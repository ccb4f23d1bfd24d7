# Azure login with a rotated secret, and the Azure engine with workload identity.

output "azure" {
  value = ["auth/azure/config", "auth/azure/role/web", "azure/roles/reader", "azure/config"]
}

resource "vault_auth_backend" "azure" {
  type = "azure"
}

resource "vault_azure_auth_backend_config" "azure" {
  backend         = vault_auth_backend.azure.path
  tenant_id       = "tenant"
  resource        = "https://management.azure.com/"
  client_id       = "root"
  client_secret   = "first-secret"
  retry_delay     = 4
  rotation_period = local.day
}

resource "vault_azure_auth_backend_role" "web" {
  backend         = vault_auth_backend.azure.path
  role            = "web"
  bound_locations = ["westeurope", "northeurope"]
  alias_metadata  = local.alias_metadata
}

resource "vault_azure_secret_backend" "azure" {
  subscription_id         = "sub"
  tenant_id               = "tenant"
  client_id               = "root"
  identity_token_key      = vault_identity_oidc_key.workloads.name
  identity_token_audience = "entra"
  identity_token_ttl      = 600
  root_password_ttl       = local.day
}

resource "vault_azure_secret_backend_role" "reader" {
  backend            = vault_azure_secret_backend.azure.path
  role               = "reader"
  ttl                = 600
  explicit_max_ttl   = 3600
  permanently_delete = true
  sign_in_audience   = "AzureADMyOrg"
  tags               = ["team:shop"]

  azure_roles {
    role_name = "Reader"
    scope     = "/subscriptions/sub"
  }

  azure_groups {
    group_name = "Bob's team"
  }
}

data "vault_azure_access_credentials" "reader" {
  backend        = vault_azure_secret_backend.azure.path
  role           = vault_azure_secret_backend_role.reader.role
  validate_creds = false
}

ephemeral "vault_azure_access_credentials" "reader" {
  backend        = vault_azure_secret_backend.azure.path
  mount_id       = vault_azure_secret_backend_role.reader.id
  role           = vault_azure_secret_backend_role.reader.role
  validate_creds = false
}
