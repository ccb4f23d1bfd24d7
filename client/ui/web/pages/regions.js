// The regions and zones of a cluster: their lag, and which losses it survives.

import { hasStatus, request } from "../lib/api.js";
import { notice, problem } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { badge, table } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

/** @type {(survives: boolean) => HTMLElement} */
const loss = (survives) => (survives ? badge("keeps serving", "good") : badge("loses quorum", "warning"));

/** Nothing for a cluster without labels. @type {(state: Json) => HTMLElement} */
export function regionsView({ regions, redundancy_zones, preferred_region, switchover, servers, leader }) {
  const byRegion = Object.entries(regions ?? {}).map(([name, region]) => [
    div(
      "row",
      name,
      servers[leader]?.region === name && badge("leader", "info"),
      name === preferred_region && badge("preferred"),
    ),
    badge(
      `${region.healthy_servers} of ${region.servers.length}`,
      region.healthy_servers === region.servers.length ? "good" : "bad",
    ),
    region.voters.length,
    typeof region.lag_ms === "number" ? `${region.lag_ms.toLocaleString()} ms` : "Unknown",
    loss(region.survives_loss),
  ]);
  const byZone = Object.entries(redundancy_zones ?? {}).map(([name, zone]) => [
    name,
    zone.servers.join(", "),
    zone.voters.length,
    loss(zone.survives_loss),
  ]);
  return div(
    "stack slot",
    switchover &&
      notice(
        "info",
        `The voters are moving to ${switchover.region}.`,
        switchover.waiting_for.length > 0 && ` Waiting for ${switchover.waiting_for.join(", ")}.`,
      ),
    byRegion.length > 0 &&
      table(["Region", "Healthy nodes", "Voters", "Lag", "If it is lost, the cluster"], byRegion),
    byZone.length > 0 && table(["Zone", "Nodes", "Voters", "If it is lost, the cluster"], byZone),
  );
}

/** Without a quorum, a node can still report whom it reaches. @type {(error: unknown) => Promise<Content>} */
export async function lastView(error) {
  const status = hasStatus(error, 503)
    ? await request("GET", "sys/leader", { token: "", namespace: "", once: true }).catch(() => undefined)
    : undefined;
  const rows = status?.last_view?.map((/** @type {Json} */ { name, region, voter, reachable }) => [
    name,
    region,
    voter ? "Yes" : "No",
    reachable ? badge("reachable", "good") : badge("unreachable", "bad"),
  ]);
  return [problem(error), rows && table(["Node", "Region", "Voter", "From this node"], rows)];
}
