import assert from "node:assert/strict";
import { flow, servers } from "./support.js";

flow("watch two regions, and lose the one that votes", async (tab) => {
  const { west, token, pids } = servers.regions;
  await tab.open("secrets/secret/?view=new", west);
  await tab.submit({ Token: token });
  await tab.submit({ Path: "outage", Key: "key", Value: "readable" }, "Save");
  await tab.see("Version 1,");
  await tab.follow("Cluster");
  await tab
    .row(/^east.*loses quorum/)
    .first()
    .waitFor();
  await tab.row(/^west.*\d ms.*keeps serving/).waitFor();
  await tab.audit("regions");
  process.kill(pids.east, "SIGKILL");
  await tab.row(/^east-1.*unreachable/).waitFor();
  await tab.audit("no-quorum");

  await tab.press("Sign out");
  await tab.submit({ Token: token });
  await tab.follow("Secrets", "secret/", "outage");
  assert.equal(await tab.value("key"), "readable");
  await tab.see(/own copy, which was .+ old/);
  await tab.edit("key", "changed");
  await tab.press("Save");
  await tab.see("you may overwrite");
  await tab.press("Cancel");
  await tab.see("Not sent");
  process.kill(pids.west, "SIGKILL");
});
