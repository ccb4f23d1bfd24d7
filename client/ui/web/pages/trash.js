// Restoring and purging deleted objects.

import { read, request, write } from "../lib/api.js";
import { button, destructive, dialog, form, notice, problem } from "../lib/controls.js";
import { div, fill } from "../lib/dom.js";
import { DURATION, NO_INPUT, checkbox, line } from "../lib/inputs.js";
import { requires } from "../lib/permissions.js";
import { namespace } from "../lib/route.js";
import { duration, time } from "../lib/text.js";
import { badge, empty, filtered, header, muted, paged, saved, table, warnings } from "../lib/views.js";
import { lostValues } from "./lost.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

const CONFIG = "sys/config/trash";
/** @type {Record<string, string>} */
const KINDS = {
  mount: "engine",
  auth: "auth method",
  "kv-v1": "secret",
  "kv-v2": "secret",
  "kv-v2-version": "secret version",
  "transit-key": "transit key",
};
/** The kinds that the server can restore under another name. */
const RENAMABLE = ["mount", "auth", "kv-v1", "kv-v2", "transit-key"];
const CONTAINERS = ["mount", "auth", "namespace"];

/** @type {Page} */
export const trash = async () => [
  header("Trash", [], !namespace() && requires("sudo", CONFIG, button("Set retention", configure))),
  await lostValues(),
  await paged(
    (after) => request("GET", "sys/trash", { query: after ? { after } : {} }),
    "entries",
    (entries, { retention, logins_closed }) => [
      logins_closed?.map(closedLogins),
      retention
        ? muted(`Deleted objects can be restored for ${duration(retention)}.`)
        : notice("warning", "The trash is off, so deletions are final."),
      entries.length
        ? filtered(
            entries,
            ["Path", "Deleted", "Kept until", "Actions"],
            row,
            [],
            (one) => `${one.path} ${one.deleted_by}`,
          )
        : empty("The trash is empty", "Deleted secrets, engines, policies, keys and namespaces appear here."),
    ],
  ),
];

/** The ID alone selects an entry whose path is too long for a request. @type {(verb: string, path: string) => string} */
function route(verb, path) {
  const full = `sys/trash/${verb}/${path}`;
  return full.split("/").length > 64 || new Blob([full]).size > 4096 ? `sys/trash/${verb}` : full;
}

/** @type {(path: string) => Content} */
function closedLogins(path) {
  const allow = route("allow-logins", path);
  const consequence = `Users can log in to ${path} without the restrictions that are still missing.`;
  return div(
    "row",
    notice(
      "warning",
      `Logins to ${path} are closed, because it was restored without some of its restrictions.`,
    ),
    requires(
      "update",
      allow,
      destructive("Allow logins", consequence, async () =>
        saved(await write(allow), location.hash, "Logins allowed"),
      ),
    ),
  );
}

/** @type {(entry: Json) => Content[]} */
function row({ id, path, kind, deleted_at, deleted_by, expires_at }) {
  const purge = route("purge", path);
  return [
    div("row", path, badge(KINDS[kind] ?? kind)),
    [time(deleted_at), deleted_by && muted(`by ${deleted_by}`)],
    time(expires_at),
    div(
      "row actions",
      requires(
        "update",
        route("restore", path),
        button("Restore", () => restore(id, path, kind)),
      ),
      requires(
        "update",
        purge,
        destructive("Purge", `${path} is removed permanently.`, async () => {
          // One request purges one batch.
          let response;
          do response = await write(purge, { id });
          while (response.data.more);
          await saved(response, location.hash, "Purged");
        }),
      ),
    ),
  ];
}

/** @type {(id: string, path: string, kind: string) => Promise<unknown>} */
function restore(id, path, kind) {
  const to = line("Restore to", { value: path }, "Choose another path if this one is in use again.");
  const contents = CONTAINERS.includes(kind)
    ? checkbox("Also restore what the same token deleted inside it in the hour before", true)
    : NO_INPUT;
  const wider = checkbox("Allow wider access than before the deletion");
  // The choice appears only when the server has named what is missing.
  const agreement = div("stack slot");
  const [target, result] = [route("restore", path), div("stack slot")];
  const body = () => ({
    id,
    to: to.value() === path ? undefined : to.value(),
    contents: contents.value(),
    allow_wider_access: wider.value() || undefined,
  });
  const preview = button("Preview", async () => {
    const given = Object.entries(body()).filter(([, value]) => value !== undefined);
    const query = Object.fromEntries(given.map(([name, value]) => [name, `${value}`]));
    /** @type {(response: Json) => Content} */
    const show = (response) => {
      if (response.data.missing.length) fill(agreement, wider.element);
      return report(response);
    };
    fill(result, await request("GET", target, { query }).then(show, problem));
  });
  return dialog(`Restore ${path}`, () =>
    form(
      "Restore",
      [RENAMABLE.includes(kind) && to.element, contents.element, result, agreement],
      async () => {
        const response = await write(target, body()).catch((error) => {
          if (error.message.includes("allow_wider_access")) fill(agreement, wider.element);
          throw error;
        });
        const hasContents = response.data.restored?.length;
        if (hasContents) await dialog("Restored", () => report(response));
        await saved(hasContents ? {} : response, location.hash, "Restored");
      },
      { beside: requires("read", target, preview) },
    ),
  );
}

/** What returns and what does not. @type {(response: Json) => Content} */
function report(response) {
  const { data } = response;
  const predicted = data.refused ? "Needs your agreement" : "Would return";
  /** @type {(list: Json[], result: string) => Content[][]} */
  const rows = (list, result) =>
    list.map((one) => [one.path, [result, muted(one.reason ?? one.warnings?.join("; ") ?? "")]]);
  return [
    warnings(response),
    table(
      ["Path", "Result"],
      [
        ...rows(data.missing, "Missing"),
        ...rows(data.skipped, "Skipped"),
        ...rows([data, ...data.restored], data.dry_run ? predicted : "Returned"),
      ],
    ),
  ];
}

/** @type {() => Promise<unknown>} */
async function configure() {
  const retention = line(
    "Keep deleted objects for",
    { ...DURATION, value: duration((await read(CONFIG)).retention) },
    "In all namespaces. `0` turns the trash off.",
  );
  return dialog("Retention", () =>
    form("Save", retention.element, async () => saved(await write(CONFIG, { retention: retention.value() }))),
  );
}
