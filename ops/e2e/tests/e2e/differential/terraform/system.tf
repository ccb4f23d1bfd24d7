# Policies, tokens, namespaces, quotas, audit and other system settings.

output "system" {
  value = [
    "sys/policies/acl/shop",
    "auth/token/roles/jobs",
    "sys/quotas/rate-limit/logins",
    "sys/quotas/lease-count/team",
    "sys/config/auditing/request-headers/X-Forwarded-For",
    "sys/config/cors",
    "sys/policies/password/pin",
    "sys/audit/file",
    "sys/namespaces/team",
  ]
}

data "vault_policy_document" "shop" {
  rule {
    path         = "apps/data/shop/*"
    capabilities = ["read", "list"]
  }
}

resource "vault_policy" "shop" {
  name   = "shop"
  policy = data.vault_policy_document.shop.hcl
}

resource "vault_password_policy" "pin" {
  name           = "pin"
  entropy_source = "platform"
  policy         = <<-EOT
    length = 20
    rule "charset" {
      charset = "0123456789"
    }
  EOT
}

resource "vault_token_auth_backend_role" "jobs" {
  role_name             = "jobs"
  allowed_policies      = [vault_policy.shop.name]
  allowed_policies_glob = ["job-*"]
  orphan                = true
  token_period          = 3600
  token_bound_cidrs     = ["127.0.0.0/8"]
}

resource "vault_token" "job" {
  policies  = [vault_policy.shop.name]
  ttl       = "1h"
  renewable = true
  metadata  = { job = "nightly" }
}

resource "vault_namespace" "team" {
  path            = "team"
  custom_metadata = { owner = "shop" }
}

resource "vault_mount" "team" {
  namespace = vault_namespace.team.path
  path      = "kv"
  type      = "kv-v2"
}

data "vault_namespace" "team" {
  path = vault_namespace.team.path
}

data "vault_namespaces" "all" {
  depends_on = [vault_namespace.team]
}

resource "vault_quota_config" "all" {
  enable_rate_limit_response_headers = true
  rate_limit_exempt_paths            = ["sys/health"]
  absolute_rate_limit_exempt_paths   = ["sys/leader"]
}

resource "vault_quota_rate_limit" "logins" {
  name           = "logins"
  path           = "auth/${vault_auth_backend.approle.path}/"
  role           = lower(vault_approle_auth_backend_role.shop.role_name)
  rate           = 100
  group_by       = "entity_then_ip"
  secondary_rate = 50
}

resource "vault_quota_lease_count" "team" {
  name        = "team"
  path        = "${vault_namespace.team.path}/"
  max_leases  = 100
  inheritable = true
}

resource "vault_audit" "stdout" {
  type    = "file"
  options = { file_path = "stdout" }
}

resource "vault_audit_request_header" "forwarded" {
  name = "X-Forwarded-For"
  hmac = false
}

resource "vault_sys_config_cors" "console" {
  allowed_origins = ["https://console.example.com"]
  allowed_headers = ["X-Custom"]
}

data "vault_sys_config_cors" "console" {
  depends_on = [vault_sys_config_cors.console]
}

resource "vault_raft_autopilot" "cluster" {
  min_quorum = 3
}

data "vault_raft_autopilot_state" "cluster" {}

data "vault_plugin_runtimes" "none" {}
