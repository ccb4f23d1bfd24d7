// Browsing, renewing and revoking leases.

import { list, lookup, write } from "../lib/api.js";
import { button, destructive, toast } from "../lib/controls.js";
import { go, href } from "../lib/route.js";
import { ancestors, details, empty, entry, filtered, header } from "../lib/views.js";

/** @type {import("../lib/route.js").Page} */
export async function leases({ path }) {
  const parents = path ? [["Leases", href("leases")], ...ancestors("leases", "", path)] : [];
  const heading = /[^/]+\/?$/.exec(path)?.[0] ?? "Leases";
  /** @type {() => void} */
  function revoked() {
    toast("Revoked");
    go(href("leases"));
  }
  if (path && !path.endsWith("/")) {
    const body = { lease_id: path };
    const lease = await lookup("sys/leases/lookup", body);
    return [
      header(
        heading,
        parents,
        lease.renewable && button("Renew", () => write("sys/leases/renew", body).then(() => go())),
        destructive("Revoke", "The credentials of this lease stop working.", () =>
          write("sys/leases/revoke", body).then(revoked),
        ),
      ),
      details(lease),
    ];
  }
  const { keys } = await list(`sys/leases/lookup/${path}`);
  return [
    header(
      heading,
      parents,
      path &&
        destructive("Revoke all", `Every lease below ${path} is revoked.`, () =>
          write(`sys/leases/revoke-prefix/${path}`).then(revoked),
        ),
    ),
    keys.length
      ? filtered(keys, ["Name"], (name) => [
          entry(name, href("leases", path + name), name.endsWith("/") ? "folder" : "clock"),
        ])
      : empty("No leases", "Logins and dynamic credentials appear here until they expire."),
  ];
}
