# The configuration of every node in compose.yaml.

listener "tcp" {
  address         = "0.0.0.0:8200"
  cluster_address = "0.0.0.0:8201"
  # The ports are published on loopback only. Configure TLS before you change that.
  tls_disable = true
}

storage "raft" {
  path = "/vault/file"

  retry_join { leader_cluster_addr = "conclave-1:8201" }
  retry_join { leader_cluster_addr = "conclave-2:8201" }
  retry_join { leader_cluster_addr = "conclave-3:8201" }
}

seal "static" {
  key_env = "SEAL_KEY"
}

initialize "compose" {
  request "safeguards" {
    operation = "update"
    path      = "sys/config/safeguards"
    data      = { enabled = true }
  }
  request "enable_login" {
    operation = "update"
    path      = "sys/auth/userpass"
    data      = { type = "userpass" }
  }
  request "admin_policy" {
    operation = "update"
    path      = "sys/policies/acl/admin"
    data = {
      policy = <<-POLICY
        path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"] }
      POLICY
    }
  }
  request "admin_user" {
    operation = "update"
    path      = "auth/userpass/users/admin"
    data = {
      password       = { eval_source = "env", eval_type = "string", env_var = "ADMIN_PASSWORD" }
      token_policies = "admin"
    }
  }
  request "enable_kv" {
    operation = "update"
    path      = "sys/mounts/secret"
    data      = { type = "kv-v2" }
  }
}
