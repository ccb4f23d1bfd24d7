import assert from "node:assert/strict";
import { MARKUP, address, api, createUser, flow, servers, shell } from "./support.js";

flow("see a problem, dismiss it, and paste its remedy", async (tab) => {
  const variables = { CONCLAVE_ADDR: address, CONCLAVE_TOKEN: servers.token };
  await shell("conclave operator pause", {}, variables);
  const section = tab.page.getByRole("region", { name: "Problems" });
  const paused = section.locator(".problems > details", { hasText: "cluster_paused" });
  const expand = () => paused.locator("summary").click();
  try {
    await tab.signIn("home");
    await tab.see("The cluster is not ready for real secrets.");
    await expand();
    await tab.see("Revocations, rotations and scheduled backups wait.");
    await tab.auditSizes("problems");

    await tab.press("Dismiss", paused);
    await tab.fill({ "Hide for": "2h", Reason: MARKUP });
    await tab.audit("problems-dismiss");
    await tab.press("Dismiss");
    await section.getByText("1 dismissed problem").click();
    await expand();
    await tab.see(MARKUP);
    await tab.audit("problems-dismissed");
    assert.equal((await api("sys/problems")).dismissed[0].dismissal.reason, MARKUP);

    await tab.press("List again", paused);
    await section.getByText("1 dismissed problem").waitFor({ state: "detached" });
    await expand();
    await tab.press("Copy", paused);
    await shell(await tab.page.evaluate(() => navigator.clipboard.readText()), {}, variables);
    await tab.page.reload();
    await tab.see(/^\d+ problems?\./);
    assert.equal(await paused.count(), 0);
  } finally {
    if ((await api("sys/seal-status")).paused) await shell("conclave operator resume", {}, variables);
  }
});

flow("show the problems only to those who may read them", async (tab) => {
  const reader = await createUser("watcher", `path "sys/problems" { capabilities = ["read"] }`);
  await tab.signIn("home", reader.client_token);
  await tab.see(/^\d+ problems?\./);
  assert.equal(await tab.page.locator(".problems button", { hasText: "Dismiss" }).count(), 0);

  await tab.press("Sign out");
  await tab.signIn("home", (await createUser("bystander")).client_token);
  await tab.see("You have no secrets yet");
  assert.equal(await tab.page.getByRole("region", { name: "Problems" }).count(), 0);
});
