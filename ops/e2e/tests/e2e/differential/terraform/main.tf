# Every resource type, data source and ephemeral resource that Conclave supports. Fields that the
# provider sends only to a newer or an Enterprise version are set on purpose.
#
# Each file's output lists the objects that the test deletes behind Terraform's back.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

provider "vault" {}

# The addresses and credentials of the test's servers.
variable "services" {
  type = map(string)
}

locals {
  day            = 86400
  alias_metadata = { team = "shop" }
}
