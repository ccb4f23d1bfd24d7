# LDAP login and the LDAP engine, with OpenLDAP.

output "ldap" {
  value = [
    "auth/ldap/groups/engineers",
    "auth/ldap/users/alice",
    "ldap/static-role/app",
    "ldap/role/temporary",
    "ldap/library/shared",
  ]
}

locals {
  ldap_users = "ou=users,dc=example,dc=org"
}

resource "vault_ldap_auth_backend" "ldap" {
  url             = var.services.ldap
  binddn          = "cn=admin,${local.ldap_users}"
  bindpass        = var.services.ldap_password
  userdn          = local.ldap_users
  groupdn         = "ou=groups,dc=example,dc=org"
  max_page_size   = 100
  tls_max_version = "tls12"
  rotation_period = local.day
  alias_metadata  = local.alias_metadata
}

resource "vault_ldap_auth_backend_group" "engineers" {
  backend   = vault_ldap_auth_backend.ldap.path
  groupname = "engineers"
  policies  = [vault_policy.shop.name]
}

resource "vault_ldap_auth_backend_user" "alice" {
  backend  = vault_ldap_auth_backend.ldap.path
  username = "alice"
  groups   = [vault_ldap_auth_backend_group.engineers.groupname]
}

resource "vault_ldap_secret_backend" "ldap" {
  url             = var.services.ldap
  binddn          = "cn=admin,${local.ldap_users}"
  bindpass        = var.services.ldap_password
  userdn          = local.ldap_users
  credential_type = "password"
  rotation_period = local.day
}

resource "vault_ldap_secret_backend" "unrotated" {
  path                             = "unrotated"
  url                              = var.services.ldap
  binddn                           = "cn=admin,${local.ldap_users}"
  bindpass                         = var.services.ldap_password
  skip_static_role_import_rotation = true
}

resource "vault_ldap_secret_backend_static_role" "app" {
  mount           = vault_ldap_secret_backend.ldap.path
  role_name       = "app"
  username        = "app"
  rotation_period = local.day
}

data "vault_ldap_static_credentials" "app" {
  mount     = vault_ldap_secret_backend.ldap.path
  role_name = vault_ldap_secret_backend_static_role.app.role_name
}

resource "vault_ldap_secret_backend_dynamic_role" "temporary" {
  mount         = vault_ldap_secret_backend.ldap.path
  role_name     = "temporary"
  default_ttl   = 600
  creation_ldif = <<-EOT
    dn: cn={{.Username}},${local.ldap_users}
    objectClass: person
    cn: {{.Username}}
    sn: Temporary
    userPassword: {{.Password}}
  EOT
  deletion_ldif = <<-EOT
    dn: cn={{.Username}},${local.ldap_users}
    changetype: delete
  EOT
}

data "vault_ldap_dynamic_credentials" "temporary" {
  mount     = vault_ldap_secret_backend.ldap.path
  role_name = vault_ldap_secret_backend_dynamic_role.temporary.role_name
}

resource "vault_ldap_secret_backend_library_set" "shared" {
  mount                 = vault_ldap_secret_backend.ldap.path
  name                  = "shared"
  service_account_names = ["shared2", "shared1"]
  ttl                   = 600
  max_ttl               = 3600
}
