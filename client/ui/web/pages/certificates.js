// Certificates that expire soon, and revocation.

import { read, write } from "../lib/api.js";
import { destructive, field, linkButton, select, toast } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { go } from "../lib/route.js";
import { time } from "../lib/text.js";
import { badge, empty, entry, table } from "../lib/views.js";

/** @type {(tab: import("./engine.js").Tab) => Promise<import("../lib/dom.js").Content>} */
export async function expiring({ endpoints: { base }, query: { within = "30d", after }, link }) {
  /** @type {{certificates: import("../lib/text.js").Json[], next?: string}} */
  const { certificates, next } = await read(`${base}certs/expiring`, {
    query: { within, ...(after && { after }) },
  });
  const period = select({ "7d": "7 days", "30d": "30 days", "90d": "90 days", "365d": "1 year" }, within);
  period.onchange = () => go(link({ within: period.value }));
  const rows = certificates.map(({ common_name, serial_number, not_after, role, is_ca }) => [
    entry(common_name || serial_number, link({ tab: "Certificates", item: serial_number })),
    time(not_after),
    is_ca ? badge("CA", "warning") : role,
    !is_ca && revokeButton(base, serial_number),
  ]);
  return [
    div("row", field("Expiring within", period)),
    rows.length
      ? table(["Common name", "Expires", "Role", "Actions"], rows)
      : empty("Nothing expires in this period", "Certificates of roles with no_store are not tracked."),
    next && div("row", linkButton("Next page", link({ within, after: next }))),
  ];
}

/** @type {(base: string, serial_number: string) => HTMLElement} */
export const revokeButton = (base, serial_number) =>
  destructive("Revoke", `The certificate ${serial_number} is revoked permanently.`, async () => {
    await write(`${base}revoke`, { serial_number });
    toast("Certificate revoked");
    go();
  });
