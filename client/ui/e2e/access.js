import assert from "node:assert/strict";
import { api, createUser, flow } from "./support.js";

flow("write, lint and explain a policy", async (tab) => {
  await tab.signIn("policies");
  await tab.follow("New policy");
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
  await tab.press("Enable auth method");
  await tab.submit({ Type: "userpass" }, "Enable");
  await tab.follow("Create");
  await tab.submit({ Name: "operator", Password: "pw", "Token policies": "a" }, "Save");
  await tab.follow("Edit");
  await tab.submit({ "Token policies": "b\nc" }, "Save");
  await tab.see(/^Delete$/);
  const { entity_id, accessor, client_token, token_policies } = await api("auth/userpass/login/operator", {
    password: "pw",
  });
  assert.deepEqual(token_policies, ["b", "c", "default"]);

  await tab.follow("Entities and groups", (await api(`identity/entity/id/${entity_id}`)).name);
  assert.equal(await tab.value("ID"), entity_id);
  await tab.audit("entity");
  await tab.follow("Groups", "Create");
  await tab.submit({ Name: "operators", Policies: "d", "Member entity IDs": entity_id }, "Save");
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
  await approver.signIn("approvals", lead.client_token);
  await approver.see(/^requester$/);
  await approver.audit("approvals");
  await approver.follow("secret/data/guarded");
  await approver.confirm("Approve");
  await approver.see("Approved by");
  await approver.audit("approval");
  await tab.press("Continue");
  assert.equal(await tab.value("key"), "approved value");
});
