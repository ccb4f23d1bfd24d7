// Browsing, renewing and revoking leases, and the revocations that fail.

import { ignore, list, lookup, mapRequests, mounts, request, write } from "../lib/api.js";
import { button, destructive, form, notice } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { line } from "../lib/inputs.js";
import { can, requires } from "../lib/permissions.js";
import { go, href } from "../lib/route.js";
import { text, time } from "../lib/text.js";
import {
  ancestors,
  card,
  details,
  empty,
  entry,
  filtered,
  header,
  muted,
  saved,
  tabs,
  warnings,
} from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

const LOOKUP = "sys/leases/lookup";

/** @type {Page} */
export async function leases({ path, query }) {
  const sections = [
    ["Active", href("leases")],
    ["Failing revocations", href("leases", "", { view: "failing" })],
  ];
  if (query.view === "failing")
    return [header("Leases"), tabs(sections, "Failing revocations"), await failingLeases()];
  if (path && !path.endsWith("/")) return lease(path);
  const keys =
    (await list(`${LOOKUP}/${path}`).catch(ignore(403)))?.keys ?? (path ? undefined : await prefixes());
  const id = line(
    "Lease ID",
    {},
    `Listing leases needs \`list\` and \`sudo\` on \`${LOOKUP}/*\`, but you can open one by its ID.`,
  );
  const all = `sys/leases/revoke-prefix/${path}`;
  return [
    top(
      path,
      path &&
        requires(
          "sudo",
          all,
          destructive("Revoke all", `Every lease below ${path} is revoked.`, () => write(all).then(revoked)),
        ),
    ),
    !path && requires("sudo", "sys/leases/failing", tabs(sections, "Active")),
    !keys && card(form("Open", id.element, () => go(href("leases", id.value())))),
    keys?.length
      ? filtered(keys, ["Name"], (name) => [
          entry(name, href("leases", path + name), name.endsWith("/") ? "folder" : "clock"),
        ])
      : keys && empty("No leases", "Logins and dynamic credentials appear here until they expire."),
  ];
}

/** The `default` policy's exact rule denies the top-level list even to `path "*"`, so this lists each mount. @type {() => Promise<string[] | undefined>} */
async function prefixes() {
  const paths = ["auth/", ...Object.keys((await mounts()).secret)];
  const lists = await mapRequests(paths, async (path) =>
    (await can(`${LOOKUP}/${path}`, "sudo")) ? list(`${LOOKUP}/${path}`).catch(ignore(403)) : undefined,
  );
  return lists.some(Boolean) ? paths.filter((_, index) => lists[index]?.keys.length) : undefined;
}

/** @type {(path: string, ...actions: Content[]) => HTMLElement} */
const top = (path, ...actions) =>
  header(
    /[^/]+\/?$/.exec(path)?.[0] ?? "Leases",
    path ? [["Leases", href("leases")], ...ancestors("leases", "", path)] : [],
    ...actions,
  );

/** @type {(response: Json) => Promise<void>} */
const revoked = (response) => saved(response, href("leases"), "Revoked");

/** @type {(lease_id: string) => Promise<Content>} */
async function lease(lease_id) {
  const data = await lookup(LOOKUP, { lease_id });
  const [renew, revoke] = ["sys/leases/renew", "sys/leases/revoke"];
  return [
    top(
      lease_id,
      data.renewable &&
        requires(
          "update",
          renew,
          button("Renew", () => write(renew, { lease_id }).then(() => go())),
        ),
      requires(
        "update",
        revoke,
        destructive("Revoke", "The credentials of this lease stop working.", () =>
          write(revoke, { lease_id }).then(revoked),
        ),
      ),
    ),
    details(data),
  ];
}

/** Those of one mount, or all. @type {(base?: string) => Promise<HTMLElement>} */
export async function failingLeases(base) {
  const response = await request("GET", "sys/leases/failing");
  /** @type {Json[]} */
  const failing = response.data.leases.filter((/** @type {Json} */ { mount }) => !base || mount === base);
  /** @type {(lease: Json) => Content[]} */
  function row({ lease_id, credential, mount, connection, mount_accessor, end_time, error }) {
    const [retry, force] = ["retry", "force"].map((verb) => `sys/leases/${verb}/${mount_accessor}`);
    /** @type {(path: string, message: string) => Promise<void>} */
    async function run(path, message) {
      const response = await request("POST", path, { body: { lease_id } });
      if (response.data.remaining) throw new Error(response.data.error || "The revocation is still pending.");
      await saved(response, location.hash, message);
    }
    return [
      [credential || lease_id, muted(`${mount}${connection}, ended ${time(end_time)}`)],
      error || "Waiting for the first attempt",
      div(
        "row actions",
        requires(
          "update",
          retry,
          button("Retry", () => run(retry, "Revoked")),
        ),
        requires(
          "sudo",
          force,
          destructive(
            "Give up",
            `Conclave forgets ${credential || lease_id}. It may work until you remove it yourself.`,
            () => run(force, "Discarded"),
          ),
        ),
      ),
    ];
  }
  return div(
    "stack",
    warnings(response),
    failing.length
      ? [
          notice(
            "warning",
            "These credentials may still work. Conclave keeps retrying; correcting the connection or the role repairs them.",
          ),
          filtered(failing, ["Credential", "Error", "Actions"], row, [], text),
        ]
      : empty(
          "No revocation is failing",
          "Credentials that cannot be removed when their lease ends appear here.",
        ),
  );
}
