# The database engine, with PostgreSQL over TLS. The other connections are not verified.

output "database" {
  value = [
    "database/static-roles/app",
    "database/roles/leased",
    "database/config/orders",
    "others/roles/reader",
  ]
}

resource "vault_mount" "database" {
  path = "database"
  type = "database"
}

resource "vault_database_secret_backend_connection" "orders" {
  backend                          = vault_mount.database.path
  name                             = "orders"
  allowed_roles                    = ["app", "leased"]
  password_policy                  = vault_password_policy.pin.name
  rotation_period                  = local.day
  skip_static_role_import_rotation = true

  postgresql {
    connection_url          = "${var.services.postgres}?sslmode=verify-full"
    username                = "postgres"
    password                = var.services.postgres_password
    password_authentication = "scram-sha-256"
    tls_ca                  = var.services.certificate
    disable_escaping        = true
  }
}

resource "vault_database_secret_backend_role" "reader" {
  backend             = vault_database_secrets_mount.others.path
  name                = "reader"
  db_name             = "reports"
  creation_statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"]
  default_ttl         = 3600
}

ephemeral "vault_database_secret" "reader" {
  mount    = vault_database_secrets_mount.others.path
  mount_id = vault_database_secret_backend_role.reader.id
  name     = vault_database_secret_backend_role.reader.name
}

resource "vault_database_secret_backend_role" "leased" {
  backend             = vault_mount.database.path
  name                = "leased"
  db_name             = vault_database_secret_backend_connection.orders.name
  creation_statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"]
}

# Each refresh leaves a lease, which must not prevent the connection's deletion.
data "vault_generic_secret" "leased" {
  path = "${vault_mount.database.path}/creds/${vault_database_secret_backend_role.leased.name}"
}

resource "vault_database_secret_backend_static_role" "app" {
  backend              = vault_mount.database.path
  name                 = "app"
  db_name              = vault_database_secret_backend_connection.orders.name
  username             = "app"
  rotation_schedule    = "0 0 29 2 *"
  rotation_window      = 3600
  skip_import_rotation = false
}

resource "vault_database_secrets_mount" "others" {
  path = "others"

  postgresql {
    name           = "reports"
    allowed_roles  = ["reader"]
    connection_url = var.services.postgres
    username       = "postgres"
    password       = var.services.postgres_password
  }

  mysql {
    name              = "billing"
    connection_url    = "{{username}}:{{password}}@tcp(127.0.0.1:1)/"
    username          = "admin"
    password          = "example"
    tls_ca            = var.services.certificate
    verify_connection = false
  }

  mongodb {
    name              = "catalog"
    connection_url    = "mongodb://{{username}}:{{password}}@127.0.0.1:1/admin"
    username          = "admin"
    password          = "example"
    verify_connection = false
  }

  redis {
    name              = "sessions"
    host              = "127.0.0.1"
    port              = 1
    username          = "admin"
    password          = "example"
    verify_connection = false
  }
}
