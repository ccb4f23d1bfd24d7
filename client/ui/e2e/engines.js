import assert from "node:assert/strict";
import { MARKUP, api, flow, servers } from "./support.js";

flow("encrypt, decrypt and sign", async (tab) => {
  await tab.signIn();
  await tab.follow("Enable engine");
  await tab.audit("chooser");
  await tab.submit({ Encryption: true }, "Enable");
  await tab.follow("Create a key");
  await tab.submit({ Name: "orders", Type: "rsa-2048" }, "Save");
  await tab.see("Latest version");
  await tab.audit("key");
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
