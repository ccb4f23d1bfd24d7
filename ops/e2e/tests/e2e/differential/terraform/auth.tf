# AppRole, userpass, certificate, JWT and GitHub login.

output "auth" {
  value = [
    "auth/approle/role/shop",
    "auth/userpass/users/ada.byron",
    "auth/cert/certs/web",
    "auth/ci/role/deploy",
    "auth/github/map/teams/platform",
    "auth/github/map/users/Octocat",
  ]
}

resource "vault_auth_backend" "approle" {
  type = "approle"
  tune {
    default_lease_ttl  = "1h"
    max_lease_ttl      = "24h"
    listing_visibility = "unauth"
  }
}

data "vault_auth_backend" "approle" {
  path = vault_auth_backend.approle.path
}

data "vault_auth_backends" "approle" {
  type = vault_auth_backend.approle.type
}

resource "vault_approle_auth_backend_role" "shop" {
  backend               = vault_auth_backend.approle.path
  role_name             = "Shop"
  token_policies        = [vault_policy.shop.name]
  token_ttl             = 1800
  secret_id_bound_cidrs = ["127.0.0.0/8"]
  alias_metadata        = local.alias_metadata
}

data "vault_approle_auth_backend_role_id" "shop" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.shop.role_name
}

resource "vault_approle_auth_backend_role_secret_id" "shop" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.shop.role_name
  metadata  = jsonencode({ host = "one" })
}

ephemeral "vault_approle_auth_backend_role_secret_id" "shop" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.shop.role_name
  mount_id  = vault_approle_auth_backend_role.shop.id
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
  data_json = jsonencode({
    password       = "example"
    policies       = ["shop"]
    ttl            = 600
    alias_metadata = local.alias_metadata
  })
}

resource "vault_auth_backend" "cert" {
  type = "cert"
}

resource "vault_cert_auth_backend_role" "web" {
  backend                  = vault_auth_backend.cert.path
  name                     = "web"
  certificate              = vault_pki_secret_backend_root_cert.root.certificate
  allowed_dns_sans         = ["app.example.com"]
  ocsp_enabled             = true
  ocsp_servers_override    = ["http://127.0.0.1:1/ocsp"]
  ocsp_max_retries         = 2
  ocsp_this_update_max_age = 3600
  alias_metadata           = local.alias_metadata
}

resource "vault_jwt_auth_backend" "ci" {
  path         = "ci"
  bound_issuer = "ci"
  default_role = "deploy"
  jwks_pairs   = [{ jwks_url = "${var.services.azure}/common/discovery/keys" }]
}

resource "vault_jwt_auth_backend_role" "deploy" {
  backend           = vault_jwt_auth_backend.ci.path
  role_name         = "deploy"
  role_type         = "jwt"
  user_claim        = "sub"
  bound_audiences   = ["app"]
  bound_claims      = { ref = "main,release/*" }
  bound_claims_type = "glob"
  claim_mappings    = { job = "job" }
  clock_skew_leeway = -1
  token_policies    = [vault_policy.shop.name, ""]
  alias_metadata    = local.alias_metadata
}

resource "vault_github_auth_backend" "acme" {
  organization    = "acme"
  organization_id = 7
  base_url        = "http://127.0.0.1:1/api/v3/"
  alias_metadata  = local.alias_metadata
}

resource "vault_github_team" "platform" {
  backend  = vault_github_auth_backend.acme.path
  team     = "platform"
  policies = ["shop", "audit"]
}

resource "vault_github_user" "octocat" {
  backend  = vault_github_auth_backend.acme.path
  user     = "Octocat"
  policies = [vault_policy.shop.name]
}
