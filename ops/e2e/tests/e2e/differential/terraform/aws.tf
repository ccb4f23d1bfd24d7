# AWS login with workload identity, and the AWS engine with a rotated key.

output "aws" {
  value = [
    "auth/aws/config/certificate/test",
    "auth/aws/config/sts/210987654321",
    "auth/aws/config/tidy/identity-whitelist",
    "auth/aws/config/tidy/roletag-blacklist",
    "auth/aws/role/web",
    "auth/aws/role/job",
    "auth/aws/config/client",
    "aws/roles/operator",
    "aws/roles/deploy",
    "aws/static-roles/backup",
  ]
}

resource "vault_auth_backend" "aws" {
  type               = "aws"
  identity_token_key = vault_identity_oidc_key.workloads.name
}

resource "vault_aws_auth_backend_client" "aws" {
  backend                   = vault_auth_backend.aws.path
  role_arn                  = "arn:aws:iam::123456789012:role/conclave"
  identity_token_audience   = "sts.amazonaws.com"
  identity_token_ttl        = 600
  ec2_endpoint              = var.services.aws
  iam_endpoint              = var.services.aws
  sts_endpoint              = var.services.aws
  sts_region                = "us-east-1"
  allowed_sts_header_values = ["X-Trace"]
}

# The provider reads the certificate back in base64 without padding, so none must be needed.
resource "vault_aws_auth_backend_cert" "test" {
  backend         = vault_auth_backend.aws.path
  cert_name       = "test"
  aws_public_cert = base64encode(substr("${var.services.certificate}\n\n", 0, ceil(length(var.services.certificate) / 3) * 3))
}

resource "vault_aws_auth_backend_config_identity" "aws" {
  backend      = vault_auth_backend.aws.path
  iam_alias    = "full_arn"
  iam_metadata = ["canonical_arn", "account_id"]
}

resource "vault_aws_auth_backend_sts_role" "other" {
  backend     = vault_auth_backend.aws.path
  account_id  = "210987654321"
  sts_role    = "arn:aws:iam::210987654321:role/conclave"
  external_id = "shop"
}

resource "vault_aws_auth_backend_identity_whitelist" "aws" {
  backend       = vault_auth_backend.aws.path
  safety_buffer = 3600
}

resource "vault_aws_auth_backend_roletag_blacklist" "aws" {
  backend       = vault_auth_backend.aws.path
  safety_buffer = 3600
}

resource "vault_aws_auth_backend_role" "web" {
  backend           = vault_auth_backend.aws.path
  role              = "web"
  auth_type         = "ec2"
  bound_account_ids = ["123456789012"]
  role_tag          = "Role"
  token_policies    = [vault_policy.shop.name]
}

resource "vault_aws_auth_backend_role_tag" "web" {
  backend  = vault_auth_backend.aws.path
  role     = vault_aws_auth_backend_role.web.role
  policies = [vault_policy.shop.name]
}

resource "vault_aws_auth_backend_role" "job" {
  backend                  = vault_aws_auth_backend_client.aws.backend
  role                     = "job"
  bound_iam_principal_arns = ["arn:aws:iam::123456789012:user/job"]
  resolve_aws_unique_ids   = false
  alias_metadata           = local.alias_metadata
}

resource "vault_aws_auth_backend_login" "job" {
  backend                 = vault_auth_backend.aws.path
  role                    = vault_aws_auth_backend_role.job.role
  iam_http_request_method = "POST"
  iam_request_url         = base64encode("https://sts.amazonaws.com/")
  iam_request_body        = base64encode("Action=GetCallerIdentity&Version=2011-06-15")
  iam_request_headers = base64encode(jsonencode({
    Authorization = ["AWS4-HMAC-SHA256 Credential=job/20300101/us-east-1/sts/aws4_request, SignedHeaders=host, Signature=0"]
  }))
}

resource "vault_aws_secret_backend" "aws" {
  access_key             = "example"
  secret_key             = "example"
  iam_endpoint           = var.services.aws
  sts_endpoint           = var.services.aws
  sts_region             = "us-east-1"
  sts_fallback_endpoints = [var.services.aws]
  sts_fallback_regions   = ["us-west-2"]
  rotation_schedule      = "0 0 29 2 *"
  rotation_window        = 3600
}

resource "vault_aws_secret_backend_role" "deploy" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "deploy"
  credential_type = "assumed_role"
  role_arns       = ["arn:aws:iam::123456789012:role/deploy"]
  session_tags    = { team = "shop" }
  external_id     = "shop"
  default_sts_ttl = 900
}

resource "vault_aws_secret_backend_role" "operator" {
  backend           = vault_aws_secret_backend.aws.path
  name              = "operator"
  credential_type   = "iam_user"
  policy_arns       = ["arn:aws:iam::aws:policy/ReadOnlyAccess"]
  iam_tags          = { team = "shop" }
  mfa_serial_number = "arn:aws:iam::123456789012:mfa/operator"
}

ephemeral "vault_aws_access_credentials" "deploy" {
  mount    = vault_aws_secret_backend.aws.path
  mount_id = vault_aws_secret_backend_role.deploy.id
  role     = vault_aws_secret_backend_role.deploy.name
  type     = "sts"
}

resource "vault_aws_secret_backend_static_role" "backup" {
  backend                  = vault_aws_secret_backend.aws.path
  name                     = "backup"
  username                 = "backup"
  rotation_period          = local.day
  assume_role_arn          = "arn:aws:iam::123456789012:role/rotate"
  assume_role_session_name = "conclave"
  external_id              = "shop"
}

data "vault_aws_static_access_credentials" "backup" {
  backend = vault_aws_secret_backend.aws.path
  name    = vault_aws_secret_backend_static_role.backup.name
}

ephemeral "vault_aws_static_access_credentials" "backup" {
  mount    = vault_aws_secret_backend.aws.path
  mount_id = vault_aws_secret_backend_static_role.backup.id
  name     = vault_aws_secret_backend_static_role.backup.name
}
