# Imports one object of each kind that a project has, and changes all but the policy.
terraform {
  required_providers {
    vault = {
      source = "hashicorp/vault"
    }
  }
}

import {
  to = vault_policy.admin
  id = "project.shop.admin"
}

resource "vault_policy" "admin" {
  name   = "project.shop.admin"
  policy = file("admin.hcl")
}

data "vault_identity_group" "readers" {
  group_name = "project.shop.read"
}

import {
  to = vault_identity_group.readers
  id = data.vault_identity_group.readers.group_id
}

resource "vault_identity_group" "readers" {
  name              = "project.shop.read"
  policies          = ["project.shop.read"]
  member_entity_ids = [vault_identity_entity.ben.id]
}

resource "vault_identity_entity" "ben" {
  name = "ben"
}

import {
  to = vault_approle_auth_backend_role.ci
  id = "auth/approle/role/project.shop.ci"
}

resource "vault_approle_auth_backend_role" "ci" {
  role_name      = "project.shop.ci"
  token_policies = ["project.shop.prod.read"]
  token_ttl      = 3600
  token_type     = "service"
}

import {
  to = vault_kv_secret_v2.dev
  id = "secret/data/shop/dev"
}

resource "vault_kv_secret_v2" "dev" {
  mount     = "secret"
  name      = "shop/dev"
  data_json = jsonencode({ PORT = "3000" })
}
