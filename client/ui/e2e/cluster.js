import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { api, flow, servers } from "./support.js";

flow("watch the cluster, download a backup, and save through a leader kill", async (tab) => {
  const leader = (await api("sys/leader")).leader_address;
  const survivor = Object.keys(servers.pids).find((address) => address !== leader);
  await tab.open("cluster", survivor);
  await tab.submit({ Method: "Token", Token: servers.token }, "Sign in");
  await tab.see("All nodes healthy");
  assert.equal(await tab.page.locator(".node").count(), 3);
  assert.equal(await tab.page.locator(".node", { hasText: "Reads and writes" }).count(), 3);
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.press("Download backup")]);
  execFileSync("conclaved", ["snapshot", "inspect", await download.path()]);
  await tab.see(/\d per second/);
  await tab.audit("cluster");

  await tab.follow("Secrets", "secret/", "New secret");
  await tab.field("Path").fill("failover");
  await tab.field("Key").fill("key");
  await tab.field("Value").fill("kept");
  process.kill(servers.pids[leader], "SIGKILL");
  await tab.press("Save");
  assert.equal(await tab.value("key"), "kept");
  await tab.see("Version 1,");
  await tab.follow("Cluster");
  await tab.page.locator(".node", { hasText: leader }).getByText("Unreachable since").waitFor();
  assert.doesNotMatch(await tab.page.locator(".node", { hasText: leader }).innerText(), /Unsealed|Lag/);
  await tab.see("Can lose 0 more voters");
  await tab.see(/\d per second/);
  await tab.page.locator('.plot [d*="L0 "]').first().waitFor();
  await tab.picture("cluster");
  await tab.press("Switch theme");
  await tab.audit("cluster-degraded");
  await tab.follow("Home");
  await tab.see("is unreachable");
  await tab.audit("home-degraded");
});
