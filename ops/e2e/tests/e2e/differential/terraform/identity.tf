# Entities, groups, MFA and the OIDC provider.

output "identity" {
  value = [
    "identity/mfa/login-enforcement/ada",
    "identity/mfa/method/totp/${vault_identity_mfa_totp.phone.method_id}",
    "identity/oidc/provider/shop",
    "identity/oidc/client/shop",
    "identity/oidc/assignment/shop",
    "identity/oidc/scope/groups",
    "identity/oidc/role/shop",
    "identity/oidc/key/shop",
    "identity/entity-alias/id/${vault_identity_entity_alias.ada.id}",
    "identity/group-alias/id/${vault_identity_group_alias.external.id}",
    "identity/group/name/Shop",
    "identity/group/name/all",
    "identity/group/name/external",
    "identity/entity/name/Ada",
  ]
}

resource "vault_identity_entity" "ada" {
  name              = "Ada"
  metadata          = { team = "shop" }
  external_policies = true
}

resource "vault_identity_entity_policies" "ada" {
  entity_id = vault_identity_entity.ada.id
  policies  = [vault_policy.shop.name]
}

resource "vault_identity_entity_alias" "ada" {
  name            = "ada.byron"
  mount_accessor  = vault_auth_backend.userpass.accessor
  canonical_id    = vault_identity_entity.ada.id
  custom_metadata = { desk = "7" }
}

data "vault_identity_entity" "ada" {
  alias_id = vault_identity_entity_alias.ada.id
}

resource "vault_identity_group" "shop" {
  name              = "Shop"
  policies          = [vault_policy.shop.name]
  member_entity_ids = [vault_identity_entity.ada.id]
}

data "vault_identity_group" "shop" {
  group_name = vault_identity_group.shop.name
}

resource "vault_identity_group" "all" {
  name                       = "all"
  external_policies          = true
  external_member_entity_ids = true
  external_member_group_ids  = true
}

resource "vault_identity_group_policies" "all" {
  group_id = vault_identity_group.all.id
  policies = [vault_policy.shop.name]
}

resource "vault_identity_group_member_entity_ids" "all" {
  group_id          = vault_identity_group.all.id
  member_entity_ids = [vault_identity_entity.ada.id]
}

resource "vault_identity_group_member_group_ids" "all" {
  group_id         = vault_identity_group.all.id
  member_group_ids = [vault_identity_group.shop.id]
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

resource "vault_identity_mfa_totp" "phone" {
  issuer = "Example"
}

resource "vault_identity_mfa_login_enforcement" "ada" {
  name                = "ada"
  mfa_method_ids      = [vault_identity_mfa_totp.phone.method_id]
  identity_entity_ids = [vault_identity_entity.ada.id]
}

resource "vault_identity_oidc" "issuer" {
  issuer = "https://conclave.example.com"
}

resource "vault_identity_oidc_key" "shop" {
  name      = "shop"
  algorithm = "ES256"
}

resource "vault_identity_oidc_key" "workloads" {
  name               = "workloads"
  algorithm          = "ES256"
  allowed_client_ids = ["*"]
}

resource "vault_identity_oidc_role" "shop" {
  name     = "shop"
  key      = vault_identity_oidc_key.shop.name
  ttl      = 3600
  template = "{\"team\": {{identity.entity.metadata.team}}}"
}

resource "vault_identity_oidc_key_allowed_client_id" "shop" {
  key_name          = vault_identity_oidc_key.shop.name
  allowed_client_id = vault_identity_oidc_role.shop.client_id
}

resource "vault_identity_oidc_scope" "groups" {
  name        = "groups"
  description = "The user's groups"
  template    = jsonencode({ groups = "{{identity.entity.groups.names}}" })
}

resource "vault_identity_oidc_assignment" "shop" {
  name       = "shop"
  entity_ids = [vault_identity_entity.ada.id]
  group_ids  = [vault_identity_group.shop.id]
}

resource "vault_identity_oidc_client" "shop" {
  name          = "shop"
  key           = vault_identity_oidc_key.workloads.name
  redirect_uris = ["http://127.0.0.1:8250/callback"]
  assignments   = [vault_identity_oidc_assignment.shop.name]
  id_token_ttl  = 600
}

data "vault_identity_oidc_client_creds" "shop" {
  name = vault_identity_oidc_client.shop.name
}

resource "vault_identity_oidc_provider" "shop" {
  name               = "shop"
  issuer_host        = "conclave.example.com:8200"
  allowed_client_ids = [vault_identity_oidc_client.shop.client_id]
  scopes_supported   = [vault_identity_oidc_scope.groups.name]
}

data "vault_identity_oidc_openid_config" "shop" {
  name = vault_identity_oidc_provider.shop.name
}

data "vault_identity_oidc_public_keys" "shop" {
  name = vault_identity_oidc_provider.shop.name
}

# The second apply refers to these.

resource "vault_identity_entity" "bob" {
  name = "bob"
}

resource "vault_identity_group" "other" {
  name = "other"
  type = "external"
}

resource "vault_identity_mfa_totp" "other" {
  issuer = "Other"
}

resource "vault_identity_oidc_scope" "other" {
  name = "other"
}
