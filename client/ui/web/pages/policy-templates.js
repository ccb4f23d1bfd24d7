// Starting points for policies.

/** @import {Rules} from "../lib/hcl.js" */

const ALL = ["create", "read", "update", "patch", "delete", "list"];

/** @type {Record<string, Rules>} */
export const POLICY_TEMPLATES = {
  "Read a folder of secrets": [
    ["secret/data/app/*", ["read"]],
    ["secret/metadata/app/*", ["read", "list"]],
  ],
  "Edit a folder of secrets": [
    ["secret/data/app/*", ["create", "read", "update", "patch", "delete"]],
    ["secret/metadata/app/*", ["read", "list"]],
    ["secret/undelete/app/*", ["update"]],
  ],
  "A private folder for each person": [
    ["secret/data/people/{{identity.entity.id}}/*", ALL],
    ["secret/metadata/people/{{identity.entity.id}}/*", ALL],
  ],
  "Get database credentials": [["database/creds/app", ["read"]]],
  "Issue certificates": [["pki/issue/server", ["update"]]],
  "Encrypt and decrypt": [
    ["transit/encrypt/app", ["update"]],
    ["transit/decrypt/app", ["update"]],
  ],
  "Approve requests": [["sys/control-group/*", ["update", "list"]]],
  // The exact rule in `default` would otherwise override the glob.
  Administrator: [
    ["*", [...ALL, "scan", "sudo"]],
    ["sys/leases/lookup", ["update", "list", "sudo"]],
  ],
};
