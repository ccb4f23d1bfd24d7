// Saving a generated form changes only the field that was edited.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { rootCertificates } from "node:tls";
import { title } from "../web/lib/text.js";
import { api, flow, servers } from "./support.js";

const CONFIGS = {
  aws: ["config/root", servers.aws],
  azure: ["config", servers.azure],
  gcp: ["config", servers.gcp],
  ldap: ["config", servers.ldap.config],
  "auth/aws": ["config/client", servers.aws],
  "auth/azure": ["config", { ...servers.azure, resource: "conclave" }],
  "auth/gcp": ["config", servers.gcp],
};
const LDIF = "dn: cn={{.Username}},dc=example,dc=org\n";

/** The type of mount, its collection, the field to edit, and the fields that need a particular value. */
const ROLES = [
  [
    "aws",
    "roles",
    "default_sts_ttl",
    { credential_type: "assumed_role", role_arns: "arn:aws:iam::123456789012:role/a" },
  ],
  ["azure", "roles", "ttl", { azure_roles: '[{"role_name": "Reader", "scope": "/subscriptions/sub"}]' }],
  ["database", "roles", "default_ttl", { db_name: "a", creation_statements: ["A,\n\nB", "C"] }],
  [
    "gcp",
    "roleset",
    "token_scopes",
    { project: "app", token_scopes: "a", bindings: 'resource "projects/app" { roles = ["roles/viewer"] }' },
  ],
  [
    "kubernetes",
    "roles",
    "token_default_ttl",
    { allowed_kubernetes_namespaces: "a", kubernetes_role_name: "a" },
  ],
  [
    "ldap",
    "role",
    "default_ttl",
    { creation_ldif: `${LDIF}objectClass: person`, deletion_ldif: `${LDIF}changetype: delete` },
  ],
  ["pki", "roles", "ttl", { key_usage: [] }],
  [
    "ssh",
    "roles",
    "ttl",
    {
      key_type: "ca",
      allow_user_certificates: true,
      not_before_duration: 0,
      allowed_user_key_lengths: { rsa: [2048, 4096] },
    },
  ],
  ["transit", "keys", "auto_rotate_period", { exportable: true }],
  ["webhook", "roles", "ttl", {}],
  ["auth/approle", "role", "token_ttl", {}],
  ["auth/aws", "role", "token_ttl", { bound_iam_principal_arn: "arn:aws:iam::123456789012:user/*" }],
  ["auth/azure", "role", "token_ttl", { bound_locations: "a" }],
  ["auth/cert", "certs", "token_ttl", { certificate: rootCertificates[0] }],
  ["auth/gcp", "role", "token_ttl", { type: "gce", bound_labels: "a:b" }],
  [
    "auth/jwt",
    "role",
    "token_ttl",
    { role_type: "jwt", user_claim: "a", bound_claims_type: "glob", bound_claims: { a: ["b*"] } },
  ],
  [
    "auth/kubernetes",
    "role",
    "token_ttl",
    { bound_service_account_names: "a", bound_service_account_namespaces: "a" },
  ],
  ["auth/ldap", "users", "groups", {}],
  ["auth/userpass", "users", "token_num_uses", { password: "pw" }],
];

/** Creates a role, and sets every further field for which it accepts a sample value. */
async function createRole(path, fields) {
  await api(path, fields);
  const { openapi } = await api(`${path}?help=1`);
  const { $ref } = Object.values(openapi.paths)[0].post.requestBody.content["application/json"].schema;
  const { properties } = openapi.components.schemas[$ref.split("/").pop()];
  const defaults = await api(path);
  for (const [name, { type = "string" }] of Object.entries(properties)) {
    if (name in fields || `token_${name}` in properties) continue;
    const samples = {
      boolean: !defaults[name],
      integer: 7200,
      string: "a",
      array: ["a", "b"],
      object: { a: "b" },
    };
    const more = { ...fields, [name]: /cidr/.test(name) ? "192.0.2.0/24" : samples[type] };
    if (await api(path, more).catch(() => false)) fields = more;
  }
  return api(path);
}

flow("editing a role keeps its other fields", async (tab) => {
  await tab.signIn();
  for (const [kind, collection, edited, fields] of ROLES) {
    const [type, auth] = kind.split("/").reverse();
    const path = `${kind}-roles/${collection}/a`;
    await api(`sys/${auth ?? "mounts"}/${type}-roles`, { type });
    if (CONFIGS[kind]) await api(`${kind}-roles/${CONFIGS[kind][0]}`, CONFIGS[kind][1]);
    const before = await createRole(path, fields);
    const label = collection === "certs" ? "Certificates" : title(collection).replace(/s?$/, "s");
    await tab.open(`${auth ?? "secrets"}/${type}-roles/?tab=${label}&item=a&view=edit`);
    await tab.see(/^Save$/);
    if (await tab.field(title(edited)).isHidden()) await tab.top.getByText("More options").click();
    for (const entry of await tab
      .field(title(edited))
      .locator("..")
      .getByRole("button")
      .all()
      .then((all) => all.reverse()))
      await entry.click();
    const [response] = await Promise.all([
      tab.page.waitForResponse((one) => one.url().includes(path) && one.request().method() !== "GET"),
      tab.submit({ [title(edited)]: "3600" }, "Save"),
    ]);
    if (!response.ok()) assert.fail(`${kind}: ${await response.text()}`);
    await tab.see(/^(Delete|Close)$/);
    await tab.page.keyboard.press("Escape");
    await tab.see(/^Delete$/);
    const after = await api(path);
    assert.match(`${after[edited]}`, /^(3600|1h0m0s)$/, kind);
    // Some roles repeat a token setting under its deprecated name.
    const names = [edited, edited.replace(/^token_/, "")].filter((name) => name in before);
    const changes = Object.fromEntries(names.map((name) => [name, after[edited]]));
    assert.deepEqual({ kind, ...after }, { kind, ...before, ...changes });
  }
});

flow("changing the GitHub organization changes its ID", async (tab) => {
  const github = createServer((_, response) => response.setHeader("Connection", "close").end('{"id": 2}'));
  await once(github.listen(0, "127.0.0.1").unref(), "listening");
  const base_url = `http://127.0.0.1:${github.address().port}`;
  await api("sys/auth/github", { type: "github" });
  await api("auth/github/config", { base_url, organization: "old", organization_id: 1 });
  await tab.signIn("auth/github/?tab=Settings&item=Config");
  await tab.submit({ Organization: "new" }, "Save");
  await tab.see(/^Disable$/);
  assert.equal((await api("auth/github/config")).organization_id, 2);
});
