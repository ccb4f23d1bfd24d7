import assert from "node:assert/strict";
import { api, createUser, flow } from "./support.js";

flow("write, lint and explain a policy", async (tab) => {
  await tab.signIn("policies");
  await tab.follow("New policy");
  await tab.submit({ Template: "Administrator" }, "Add rules");
  assert.equal(await tab.page.locator(".source .bad").first().innerText(), '"sudo"');
  await tab.audit("policy-template");
  await tab.field("Rules").fill('path "secret/*" { capabilities = ["reed"] }');
  await tab.see('invalid capability "reed" on line 1');
  const Rules =
    'path "secret/*" {\n  capabilities = ["read"]\n}\n\npath "secret/data/root" {\n  capabilities = ["deny"]\n}\n';
  await tab.submit({ Name: "readers", Rules }, "Save");
  await tab.see(/^Delete$/);
  await tab.submit({ "API path": "secret/data/root" }, "Check");
  await tab.see("readers, line 5");
  await tab.audit("policy");
  await api("sys/policies/acl/readers", { policy: `# theirs\n${Rules}` });
  await tab.submit({ Rules: `# mine\n${Rules}` }, "Save");
  await tab.see("# theirs");
  assert.match(await tab.field("Rules").inputValue(), /^# mine/);
});

flow("users, entities, groups and tokens", async (tab) => {
  await tab.signIn("auth");
  await api("sys/policies/acl/b", { policy: "# Grants nothing." });
  await tab.follow("Enable auth method");
  await tab.submit({ "Username and password": true }, "Enable");
  await tab.follow("Create");
  await tab.submit({ Name: "operator", "Token policies": "a", Password: "pw" });
  await tab.follow("Edit");
  await tab.press("Remove a");
  await tab.page.keyboard.type("b, c\n");
  await tab.see(/^Not found: c$/);
  await tab.top.getByText("More options").click();
  await tab.audit("user-form");
  await tab.page.keyboard.press("Control+Enter");
  await tab.see(/^Delete$/);
  const { entity_id, accessor, client_token, token_policies } = await api("auth/userpass/login/operator", {
    password: "pw",
  });
  assert.deepEqual(token_policies, ["b", "c", "default"]);

  await tab.follow("Entities and groups", "operator");
  assert.equal(await tab.value("ID"), entity_id);
  await tab.audit("entity");
  await tab.follow("Groups", "Create");
  await tab.submit({ Name: "operators", Policies: "d", "Member entities": "operator" }, "Save");
  assert.match(await tab.property("Members").innerText(), /\soperator$/);
  await tab.audit("group");
  await tab.follow("Edit");
  await tab.audit("group-form");
  await tab.submit({ Name: "on-call" });
  await tab.see(/^Delete$/);
  assert.deepEqual((await api("auth/token/lookup-self", undefined, client_token)).identity_policies, ["d"]);

  await tab.follow("Tokens");
  await tab.see("userpass-operator");
  await tab.audit("tokens");
  await tab.follow(accessor);
  await tab.confirm("Revoke");
  await tab.see("All tokens");
  await assert.rejects(api("auth/token/lookup-self", undefined, client_token), /403/);
});

flow("request and approve access", async (tab) => {
  await api("secret/data/guarded", { data: { key: "approved value" } });
  const requester = await createUser(
    "requester",
    `path "secret/data/guarded" {
    capabilities = ["read"]
    control_group = { factor "leads" { identity { group_names = ["leads"], approvals = 1 } } }
  }`,
  );
  const lead = await createUser(
    "approver",
    'path "sys/control-group/*" { capabilities = ["update", "list"] }',
  );
  await api("identity/group/name/leads", { member_entity_ids: lead.entity_id });
  await tab.signIn("", requester.client_token);
  await tab.page.getByRole("link", { name: "secret/guarded" }).click();
  await tab.press("Continue");
  await tab.top.getByRole("alert").waitFor();
  const approver = await tab.another();
  await approver.signIn("", lead.client_token);
  await approver.follow("1 request awaits approval");
  await approver.see(/^requester$/);
  await approver.audit("approvals");
  await approver.follow("secret/data/guarded");
  await approver.confirm("Approve");
  await approver.see("Approved by");
  await approver.audit("approval");
  await tab.press("Continue");
  assert.equal(await tab.value("key"), "approved value");
});

flow("a reader is offered nothing that is denied", async (tab) => {
  for (const key of ["a", "b"]) await api("secret/data/readable/app", { data: { key } });
  const { client_token } = await createUser(
    "reader",
    `path "secret/+/readable/*" { capabilities = ["read", "list"] }
    path "sys/policies/acl/*" { capabilities = ["read", "list"] }`,
  );
  await tab.signIn("secrets/secret/readable", client_token);
  assert.deepEqual(await tab.actions(), ["Folder", "Find a key", "Compare", "Search subfolders"]);
  await tab.follow("app", "Versions");
  assert.deepEqual(await tab.actions(), ["Secret", "Versions", "Compare", "Changes", "Changes"]);
  await tab.follow("Policies", "reader");
  assert.doesNotMatch(`${await tab.actions()}`, /Save|Delete/);
});

flow("an administrator with the default policy sees leases and creates a token", async (tab) => {
  const { client_token } = await createUser(
    "admin",
    'path "*" { capabilities = ["read", "list", "update", "sudo"] }',
  );
  await tab.signIn("leases", client_token);
  await tab.audit("leases");
  await tab.follow("auth/", "admin/", "Tokens", "Create token");
  await tab.submit({ Policies: "admin", TTL: "90m" });
  assert.equal((await api("auth/token/lookup", { token: await tab.value("Token") })).creation_ttl, 5400);
  await tab.audit("new-token");
});

flow("create, lock and delete a namespace", async (tab) => {
  await tab.signIn("namespaces");
  await tab.press("New namespace");
  await tab.submit({ Name: "payments", Key: "owner", Value: "finance" });
  await tab.confirm("Lock", tab.row("owner: finance"));
  const key = await tab.value("Unlock key");
  await tab.press("Close");
  await assert.rejects(api("payments/sys/mounts"), /locked/);
  await tab.audit("namespaces");
  await tab.press("Unlock");
  await tab.submit({ "Unlock key": key });
  await tab.confirm("Delete", tab.row("payments").filter({ hasNotText: "locked" }));
  await tab.page.getByRole("link", { name: "payments" }).waitFor({ state: "detached" });
});
