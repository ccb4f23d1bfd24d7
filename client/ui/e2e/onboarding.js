// The snippets are run as they are shown.
import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { rootCertificates } from "node:tls";
import { address, api, createUser, flow, shell } from "./support.js";

const SECRET = { data: { password: "onboarded" } };

flow("onboard an application in three screens", async (tab) => {
  await api("secret/data/billing/Bob's key", SECRET);
  await tab.signIn("");
  await tab.audit("home");
  await tab.follow(/^Give access/);
  await tab.submit({ Name: "default", Path: "secret/billing/Bob's key" });
  await tab.see("already exists");
  await tab.audit("grant");
  await tab.submit({ Name: "billing" });
  const [ROLE_ID, SECRET_ID] = [await tab.value("Role ID"), await tab.value("Secret ID")];
  const files = { "role-id": ROLE_ID, "secret-id": SECRET_ID, "agent.hcl": await tab.snippet("Agent") };
  await tab.audit("granted");
  assert.match(
    await shell("conclave agent -config=agent.hcl -exit-after-auth; cat secret.json", files),
    /onboarded/,
  );
  assert.match(await shell(await tab.snippet("CI job"), {}, { ROLE_ID, SECRET_ID }), /onboarded/);
  const cli = await tab.snippet("CLI");
  assert.match(await shell(cli, files), /onboarded/);
  await assert.rejects(shell(`${cli}; conclave kv get secret/billing/other`, files), /permission denied/);

  await tab.follow("Users and logins", `${/-path=(\S+)/.exec(cli)[1]}/`, "billing");
  assert.equal(await tab.value("Role ID"), ROLE_ID);
  assert.match(await tab.property("Secret ID num uses").textContent(), /Unlimited/);
  await tab.audit("approle");
  await tab.confirm("Revoke");
  await tab.page.getByText("Secret ID accessor").waitFor({ state: "detached" });
  await assert.rejects(shell(cli, files), /invalid/);
  await tab.press("Generate secret ID");
  assert.match(await shell(cli, { ...files, "secret-id": await tab.value("Secret ID") }), /onboarded/);
});

flow("onboard an application to a folder, and find it by name", async (tab) => {
  for (const name of ["deleted", "eu/db"]) await api(`secret/data/depot/${name}`, SECRET);
  await api("secret/delete/depot/deleted", { versions: [1] });
  await tab.signIn("grant");
  await tab.fill({ Name: "courier", Path: "secret/*/db" });
  await tab.see("Use + for any one folder");
  await tab.submit({ Path: "secret/depot" });
  const files = { "role-id": await tab.value("Role ID"), "secret-id": await tab.value("Secret ID") };
  assert.match(await shell(await tab.snippet("CLI"), files), /onboarded/);
  await tab.follow("Access review", "Who did");
  await tab.submit({ Path: "secret/depot" });
  assert.match(await tab.row("courier").innerText(), /depot\/eu\/db/);

  const reader = await tab.another();
  await reader.signIn("", (await api("auth/token/create", { policies: ["courier"] })).client_token);
  assert.equal(await reader.row("secret/depot").count(), 1);
});

flow("onboard a person and a group", async (tab) => {
  await tab.signIn("grant");
  await tab.submit({
    "A new person": true,
    Username: "Designer",
    Rights: "Read and write",
    Path: "secret/design/",
  });
  await tab.see("No secret exists at secret/design");
  await tab.press("Give access anyway");
  const person = await tab.another();
  await person.page.goto(await tab.snippet("Link"));
  await person.submit({ "New password": "three long words", "Repeat the password": "three long words" });
  await person.follow("secret/design/", "New secret");
  await person.submit({ Path: "design/fonts", Key: "license", Value: "1" }, "Save");
  await person.see("Version 1,");

  const { entity_id, client_token } = await createUser("printer");
  await api("identity/group/name/print", { member_entity_ids: entity_id, policies: "kept" });
  await tab.follow("Home", /^Give access/);
  await tab.submit({ "A group": true, Group: "print", Path: "secret/design" });
  await tab.see("Access is granted");
  assert.equal((await api("secret/data/design/fonts", undefined, client_token)).data.license, "1");
  assert.match(
    `${(await api("identity/group/name/print")).policies.sort()}`,
    /^kept,print-secret-design-\d+$/,
  );

  await tab.follow("People", "designer", "Give access to a path");
  await tab.submit({ Path: "secret/design/fonts" });
  await tab.see(/designer loses .*update.* on secret\/data\/design\/fonts,/);
  await tab.audit("grant-loss");
  await tab.press("Cancel");
  await tab.submit({ Rights: "Read, write and delete" }, "Give access");
  await tab.see("Access is granted");
});

/** An OpenID Connect issuer. One document serves as its configuration and its key set. */
async function startIssuer() {
  const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const keys = [publicKey.export({ format: "jwk" })];
  const server = createServer((_, response) =>
    response.setHeader("Connection", "close").end(JSON.stringify({ issuer: iss, jwks_uri: iss, keys })),
  );
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const iss = `http://127.0.0.1:${server.address().port}`;
  function token(claims) {
    const parts = [{ alg: "RS256" }, { iss, aud: address, iat: 1, exp: 2 ** 32, ...claims }];
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
  }
  return { iss, token };
}

flow("onboard CI jobs and pods from presets", async (tab) => {
  const { iss, token } = await startIssuer();
  await api("secret/data/deploy", SECRET);
  await tab.signIn("grant");
  await tab.submit({
    "GitLab CI": true,
    Name: "deploy",
    "Project ID": "22",
    "Issuer URL": `${iss}/wrong`,
    Path: "secret/deploy",
  });
  await tab.top.getByRole("alert").waitFor();
  await tab.audit("grant-ci");
  await tab.submit({ "Issuer URL": iss });
  const [, script] = (await tab.snippet("GitLab CI")).split("script: |");
  const job = (project_id) =>
    shell(
      script,
      {},
      { ID_TOKEN: token({ project_id, ref: "main", ref_type: "branch", ref_protected: "true" }) },
    );
  assert.match(await job("22"), /onboarded/);
  await assert.rejects(job("23"), /project_id/);

  await tab.follow("Users and logins", "gitlab/", "Create");
  await tab.audit("role-presets");
  await tab.submit({
    Name: "workflow",
    "Token policies": "deploy",
    "GitHub Actions": true,
    "Repository ID": "7",
  });
  await tab.see("id-token: write");
  await tab.audit("jwt-role");
  const jwt = token({ repository: "a/b", repository_id: "7", ref: "refs/heads/main" });
  assert.deepEqual((await api("auth/gitlab/login", { role: "workflow", jwt })).policies, [
    "default",
    "deploy",
  ]);

  await tab.open("grant");
  await tab.submit({
    Kubernetes: true,
    Name: "pod",
    "Kubernetes namespace": "shop",
    "Service account": "web",
    "Auth method": "kubernetes/",
    "API server": iss,
    "CA certificate": rootCertificates[0],
    Path: "secret/deploy",
  });
  await tab.see("-method=kubernetes");
  assert.deepEqual((await api("auth/kubernetes/role/pod")).bound_service_account_namespaces, ["shop"]);
});
