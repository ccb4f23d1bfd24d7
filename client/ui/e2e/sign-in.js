import assert from "node:assert/strict";
import { address, api, createUser, flow, servers } from "./support.js";

flow("initialize and unseal", async (tab) => {
  const node = servers.uninitialized;
  await tab.open("", node.address);
  await tab.see("Initialize the cluster");
  await tab.audit("initialize");
  await tab.submit({ "Key shares": "3", Threshold: "2" }, "Initialize");
  const [token, first, second] = [
    await tab.value("Root token"),
    await tab.value("Share 1"),
    await tab.value("Share 3"),
  ];
  await tab.audit("keys");
  await fetch(`${node.address}/v1/sys/seal`, {
    method: "POST",
    headers: { "X-Vault-Token": token },
  });
  await tab.press("Continue");
  await tab.press("Leave this page");
  await tab.submit({ "Key share": first }, "Unseal");
  await tab.see("1 of 2 shares");
  await tab.audit("unseal");
  await tab.submit({ "Key share": second }, "Unseal");
  await tab.submit({ Token: token }, "Sign in");
  await tab.follow(/^Browse secrets/, "cubbyhole/");
  await tab.see("deleted when your session ends");
  await tab.follow("Secrets");
  await tab.audit("no-store");
  await tab.press("Create secret/");
  await tab.see("No secrets here yet");
  await tab.follow("Tokens");
  await tab.row("root").getByRole("link").click();
  await tab.press("Revoke");
  await tab.see("Nobody else can manage");
  process.kill(node.pid, "SIGKILL");
});

flow("token sign-in, headers and namespaces", async (tab) => {
  await api("sys/namespaces/team", {});
  await api("team/sys/mounts/team-only", { type: "kv" });
  // Rules for other origins must not lock the console out.
  await api("sys/config/cors", { allowed_origins: "https://app.example.com" });
  const headers = (await tab.page.goto(address)).headers();
  assert.equal(headers["cache-control"], "no-store");
  assert.match(headers["content-security-policy"], /^default-src 'none'(?!.*unsafe-)/);
  await tab.submit({ Token: "wrong" }, "Sign in");
  await tab.see("invalid or has expired");
  await tab.audit("sign-in");
  await tab.submit({ Token: servers.token }, "Sign in");
  await tab.press("Namespace: root");
  await tab.follow("team", "team-only/", "New secret");
  await tab.submit({ Path: "a", Key: "k", Value: "v" }, "Save");
  await tab.property("k").waitFor();
  assert.deepEqual(await api("team/team-only/a"), { k: "v" });
  await tab.page.reload();
  await tab.see("Namespace: team");
  await tab.press("Sign out");
  await tab.see("Method");
  assert.ok(
    !(await tab.page.evaluate(() => JSON.stringify([sessionStorage, localStorage]))).includes(servers.token),
  );
});

flow("tabs share a sign-in, its renewal and the sign-out", async (tab) => {
  await createUser("tabby");
  const signIn = async (one) => {
    await one.choose("userpass", "tabby");
    await one.submit({ Username: "tabby", Password: "pw" }, "Sign in");
  };
  const waiting = await tab.sibling();
  await waiting.open("account");
  await waiting.see("Method");
  await tab.open("tokens");
  await signIn(tab);
  const expired = await tab.value("Token");
  await waiting.see("Sign in from a terminal");
  const late = await tab.sibling();
  await late.open("tokens");
  assert.equal(await late.value("Token"), expired);

  await api("auth/token/revoke", { token: expired });
  for (const one of [tab, late]) {
    await one.page.reload();
    await one.see("Your session has expired");
  }
  await signIn(tab);
  const token = await tab.value("Token");
  assert.equal(await late.value("Token"), token);
  const lasting = JSON.stringify(await tab.page.context().storageState({ indexedDB: true }));
  assert.ok(!lasting.includes(token) && !lasting.includes(expired));

  // This tab misses the sign-out, as a suspended one does.
  await waiting.page.goto(`${address}/v1/sys/health`);
  await late.confirm("Sign out");
  await tab.see("Method");
  await waiting.open("account");
  await waiting.see("New here, or locked out?");
  for (const { page } of [tab, late, waiting])
    assert.equal(await page.evaluate(() => sessionStorage.length), 0);
});

flow("password sign-in with MFA", async (tab) => {
  const { entity_id } = await createUser("guarded");
  const { method_id } = await api("identity/mfa/method/totp", { method_name: "phone", issuer: "Conclave" });
  const { url } = await api("identity/mfa/method/totp/admin-generate", { method_id, entity_id });
  await api("identity/mfa/login-enforcement/guarded", {
    mfa_method_ids: method_id,
    identity_entity_ids: entity_id,
  });
  await api("sys/mounts/phone", { type: "totp" });
  await api("phone/keys/guarded", { url });
  await tab.open("tokens");
  await tab.choose("userpass", "guarded");
  await tab.submit({ Username: "guarded", Password: "pw" }, "Sign in");
  await tab.see("Verify your identity");
  await tab.audit("mfa");
  await tab.submit({ "Code from phone": (await api("phone/code/guarded")).code }, "Verify");
  const token = await tab.value("Token");
  await tab.confirm("Sign out");
  await tab.see("Method");
  await assert.rejects(api("auth/token/lookup-self", undefined, token), /403/);
});

flow("LDAP sign-in", async (tab) => {
  await api("sys/auth/directory", { type: "ldap" });
  await api("auth/directory/config", servers.ldap.config);
  await tab.open("");
  await tab.choose("ldap", "directory");
  await tab.submit({ Username: servers.ldap.username, Password: servers.ldap.password }, "Sign in");
  await tab.see(servers.ldap.username);
});

flow("OIDC sign-in through the provider's login page", async (tab) => {
  const { entity_id } = await createUser("staff");
  const callback = `${address}/ui/vault/auth/sso/oidc/callback`;
  await api("identity/oidc/client/console", { redirect_uris: callback, assignments: "allow_all" });
  const { client_id, client_secret } = await api("identity/oidc/client/console");
  await api("identity/oidc/provider/company", { issuer: address, allowed_client_ids: client_id });
  const provider = `${address}/v1/identity/oidc/provider/company`;
  await api("sys/auth/sso", { type: "oidc" });
  await api("auth/sso/config", {
    oidc_discovery_url: provider,
    oidc_client_id: client_id,
    oidc_client_secret: client_secret,
    default_role: "all",
  });
  await api("auth/sso/role/all", { user_claim: "sub", allowed_redirect_uris: callback });
  await tab.open("");
  await tab.choose("oidc", "sso");
  const [page] = await Promise.all([tab.page.waitForEvent("popup"), tab.press("Sign in")]);
  const popup = new tab.constructor(page);
  await popup.choose("userpass", "staff");
  await popup.audit("provider-login");
  await popup.submit({ Username: "staff", Password: "pw" }, "Sign in");
  await tab.see(`sso-${entity_id}`);

  const query = new URLSearchParams({
    client_id,
    redirect_uri: `${address}/unregistered`,
    scope: "openid",
    response_type: "code",
  });
  await tab.page.goto(`${provider}/authorize?${query}`);
  await tab.see("redirect_uri is not allowed");
});
