# Kubernetes login and the Kubernetes engine.

output "kubernetes" {
  value = ["auth/kubernetes/role/shop", "kubernetes/roles/shop"]
}

resource "vault_auth_backend" "kubernetes" {
  type = "kubernetes"
}

resource "vault_kubernetes_auth_backend_config" "cluster" {
  backend                           = vault_auth_backend.kubernetes.path
  kubernetes_host                   = var.services.kubernetes
  kubernetes_ca_cert                = var.services.certificate
  token_reviewer_jwt                = "example"
  disable_local_ca_jwt              = true
  use_annotations_as_alias_metadata = true
}

data "vault_kubernetes_auth_backend_config" "cluster" {
  backend = vault_kubernetes_auth_backend_config.cluster.backend
}

resource "vault_kubernetes_auth_backend_role" "shop" {
  backend                                  = vault_auth_backend.kubernetes.path
  role_name                                = "shop"
  bound_service_account_names              = ["shop"]
  bound_service_account_namespace_selector = jsonencode({ matchLabels = { team = "shop" } })
  audience                                 = "conclave"
  alias_metadata                           = local.alias_metadata
}

data "vault_kubernetes_auth_backend_role" "shop" {
  backend   = vault_auth_backend.kubernetes.path
  role_name = vault_kubernetes_auth_backend_role.shop.role_name
}

resource "vault_kubernetes_secret_backend" "cluster" {
  path                 = "kubernetes"
  kubernetes_host      = var.services.kubernetes
  kubernetes_ca_cert   = var.services.certificate
  service_account_jwt  = "example"
  disable_local_ca_jwt = true
}

resource "vault_kubernetes_secret_backend_role" "shop" {
  backend                               = vault_kubernetes_secret_backend.cluster.path
  name                                  = "shop"
  service_account_name                  = "shop"
  allowed_kubernetes_namespaces         = ["shop"]
  allowed_kubernetes_namespace_selector = jsonencode({ matchLabels = { team = "shop" } })
  token_default_audiences               = ["shop"]
  token_default_ttl                     = 600
}

data "vault_kubernetes_service_account_token" "shop" {
  backend              = vault_kubernetes_secret_backend.cluster.path
  role                 = vault_kubernetes_secret_backend_role.shop.name
  kubernetes_namespace = "shop"
}

ephemeral "vault_kubernetes_service_account_token" "shop" {
  backend              = vault_kubernetes_secret_backend.cluster.path
  mount_id             = vault_kubernetes_secret_backend_role.shop.id
  role                 = vault_kubernetes_secret_backend_role.shop.name
  kubernetes_namespace = "shop"
}
