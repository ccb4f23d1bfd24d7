# Google Cloud login with workload identity, and the engine with a rotated key.

output "gcp" {
  value = [
    "auth/gcp/role/job",
    "gcp/roleset/viewer",
    "gcp/static-account/root",
    "gcp/impersonated-account/root",
  ]
}

locals {
  gcp_account = "root@app.iam.gserviceaccount.com"
  gcp_scopes  = ["https://www.googleapis.com/auth/cloud-platform"]
  gcp_apis    = ["api", "iam", "iamcredentials", "crm", "compute", "oauth2", "sts"]
}

resource "vault_gcp_auth_backend" "gcp" {
  service_account_email   = local.gcp_account
  identity_token_key      = vault_identity_oidc_key.workloads.name
  identity_token_audience = "//iam.googleapis.com/pool"
  identity_token_ttl      = 600
}

resource "vault_gcp_auth_backend_role" "job" {
  backend                = vault_gcp_auth_backend.gcp.path
  role                   = "job"
  type                   = "iam"
  bound_service_accounts = [local.gcp_account]
  alias_metadata         = local.alias_metadata
}

data "vault_gcp_auth_backend_role" "job" {
  backend   = vault_gcp_auth_backend.gcp.path
  role_name = vault_gcp_auth_backend_role.job.role
}

resource "vault_gcp_secret_backend" "gcp" {
  credentials     = var.services.google_key
  ttl             = 600
  rotation_period = local.day
}

# The resource above has no argument for the addresses of Google's APIs.
resource "vault_generic_endpoint" "gcp" {
  path                 = "${vault_gcp_secret_backend.gcp.path}/config"
  ignore_absent_fields = true
  disable_delete       = true
  data_json = jsonencode({
    custom_endpoint = { for api in local.gcp_apis : api => var.services.google }
  })
}

resource "vault_gcp_secret_roleset" "viewer" {
  backend     = dirname(vault_generic_endpoint.gcp.path)
  roleset     = "viewer"
  project     = "app"
  secret_type = "service_account_key"

  binding {
    resource = "//cloudresourcemanager.googleapis.com/projects/app"
    roles    = ["roles/viewer"]
  }
}

ephemeral "vault_gcp_service_account_key" "viewer" {
  mount    = vault_gcp_secret_backend.gcp.path
  mount_id = vault_gcp_secret_roleset.viewer.id
  roleset  = vault_gcp_secret_roleset.viewer.roleset
}

resource "vault_gcp_secret_static_account" "root" {
  backend               = dirname(vault_generic_endpoint.gcp.path)
  static_account        = "root"
  service_account_email = local.gcp_account
  secret_type           = "service_account_key"
}

resource "vault_gcp_secret_impersonated_account" "root" {
  backend               = dirname(vault_generic_endpoint.gcp.path)
  impersonated_account  = "root"
  service_account_email = local.gcp_account
  token_scopes          = local.gcp_scopes
  ttl                   = 600
}

ephemeral "vault_gcp_oauth2_access_token" "root" {
  mount                = vault_gcp_secret_backend.gcp.path
  mount_id             = vault_gcp_secret_impersonated_account.root.id
  impersonated_account = vault_gcp_secret_impersonated_account.root.impersonated_account
}
