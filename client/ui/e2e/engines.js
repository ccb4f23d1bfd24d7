import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { MARKUP, api, flow, servers } from "./support.js";

async function enable(tab, Type) {
  await tab.signIn();
  await tab.press("Enable engine");
  await tab.submit({ Type }, "Enable");
}

flow("encrypt, decrypt and sign", async (tab) => {
  await enable(tab, "transit");
  await tab.follow("Keys", "Create");
  await tab.submit({ Name: "orders", Type: "rsa-2048" }, "Save");
  await tab.see("Latest version");
  await tab.follow("Encrypt");
  await tab.submit({ Plaintext: MARKUP }, "Encrypt");
  const Ciphertext = await tab.value("Ciphertext");
  await tab.audit("encrypt");
  await tab.follow("Decrypt");
  await tab.submit({ Ciphertext }, "Decrypt");
  assert.equal(await tab.value("Plaintext"), MARKUP);
  await tab.follow("Sign");
  await tab.submit({ Input: "release" }, "Sign");
  const signature = await tab.value("Signature");
  assert.ok((await api("transit/verify/orders", { input: btoa("release"), signature })).valid);
});

flow("database credentials and their lease", async (tab) => {
  await enable(tab, "database");
  await tab.follow("Connections", "Create");
  await tab.submit(
    {
      Name: "shop",
      "Plugin name": "postgresql-database-plugin",
      "Allowed roles": "reader",
      ...servers.postgres,
    },
    "Save",
  );
  await tab.see("Connection details");
  await tab.follow("Roles", "Create");
  await tab.audit("generated-form");
  await tab.submit(
    {
      Name: "reader",
      "DB name": "shop",
      "Default TTL": "1h",
      "Creation statements": `CREATE ROLE "{{name}}"\nLOGIN PASSWORD '{{password}}'`,
    },
    "Save",
  );
  await tab.follow("Edit");
  await tab.submit({ "Default TTL": "90m" }, "Save");
  await tab.see("1h30m");
  await tab.audit("role");
  await tab.follow("Get credentials");
  await tab.press("Get credentials");
  assert.match(await tab.value("Username"), /^v-.*reader/);
  await tab.audit("credentials");
  await tab.follow("Leased for 1h30m");
  await tab.audit("lease");
  const lease_id = await tab.value("ID");
  await tab.confirm("Revoke");
  await tab.see(/^auth\/$|No leases/);
  await assert.rejects(api("sys/leases/lookup", { lease_id }), /400/);
});

flow("cloud credentials", async (tab) => {
  await api("sys/mounts/aws", { type: "aws" });
  await api("aws/config/root", servers.aws);
  await tab.signIn("secrets/aws/");
  await tab.follow("Roles", "Create");
  await tab.audit("cloud-role");
  await tab.submit({ Name: "deploy", "Credential type": "iam_user" }, "Save");
  await tab.see(/^Delete$/);
  await tab.follow("Get credentials");
  await tab.press("Get credentials");
  assert.match(await tab.value("Access key"), /^AKIA/);
  await tab.audit("cloud-credentials");
  assert.equal((await tab.value("Secret key")).length, 40);
});

flow("issue and revoke a certificate", async (tab) => {
  await enable(tab, "pki");
  await tab.follow("All operations");
  await tab.audit("operations");
  await api("pki/root/generate/internal", { common_name: "Example CA", key_type: "ec", ttl: "20d" });
  await tab.follow("Roles", "Create");
  await tab.field("Allow subdomains").selectOption("Yes");
  await tab.submit({ Name: "web", "Allowed domains": "example.com" }, "Save");
  await tab.see(/^Delete$/);
  await tab.follow("Issue");
  await tab.submit({ "Common name": "www.example.com", TTL: "1d" }, "Issue");
  assert.equal(new X509Certificate(await tab.value("Certificate")).subject, "CN=www.example.com");
  const serial = await tab.value("Serial number");
  await tab.follow("Expiring");
  await tab.audit("expiring");
  await tab.confirm("Revoke");
  await tab.page.getByText("Certificate revoked").waitFor();
  assert.ok((await api(`pki/cert/${serial}`)).revocation_time > 0);
});

flow("every engine and auth method has forms", async (tab) => {
  const catalog = await api("sys/plugins/catalog");
  await tab.signIn();
  for (const [page, table, types] of [
    ["secrets", "mounts", catalog.secret],
    ["auth", "auth", catalog.auth],
  ]) {
    for (const type of types.filter((name) => !/kv|generic|cubbyhole|token/.test(name))) {
      await api(`sys/${table}/each-${type}`, { type });
      await tab.open(`${page}/each-${type}/?tab=Settings`);
      await tab.follow(await tab.top.locator("tbody a").first().innerText());
      assert.ok((await tab.top.locator("form .field").count()) > 0, type);
      const lists = await tab.top.locator(".tabs a").allInnerTexts();
      const list = ["Roles", "Rolesets", "Users", "Map teams", "Keys"].find((name) => lists.includes(name));
      await tab.follow(list ?? lists.at(-3), "Create");
      assert.ok((await tab.top.locator("form .field").count()) > 1, type);
    }
  }
  await tab.open("secrets/each-transit/?tab=Settings&item=Mount");
  await tab.submit({ Description: MARKUP }, "Save");
  await tab.see("Disable");
  await tab.follow("Secrets");
  await tab.see(MARKUP);
  await tab.audit("engines");
});
