// Restoring and purging deleted objects.

import { read, request, write } from "../lib/api.js";
import { button, destructive, dialog, form, notice } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { DURATION, NO_INPUT, checkbox, line } from "../lib/inputs.js";
import { requires } from "../lib/permissions.js";
import { namespace } from "../lib/route.js";
import { duration, time } from "../lib/text.js";
import { badge, empty, filtered, header, muted, paged, saved } from "../lib/views.js";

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

/** @type {Page} */
export const trash = async () => [
  header("Trash", [], !namespace() && requires("sudo", CONFIG, button("Set retention", configure))),
  await paged(
    (after) => request("GET", "sys/trash", { query: after ? { after } : {} }),
    "entries",
    (entries, { retention }) => [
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

/** @type {(entry: Json) => Content[]} */
function row({ id, path, kind, deleted_at, deleted_by, expires_at }) {
  const purge = `sys/trash/purge/${path}`;
  return [
    div("row", path, badge(KINDS[kind] ?? kind)),
    [time(deleted_at), deleted_by && muted(`by ${deleted_by}`)],
    time(expires_at),
    div(
      "row actions",
      requires(
        "update",
        `sys/trash/restore/${path}`,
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
  const contents = ["mount", "auth", "namespace"].includes(kind)
    ? checkbox("Also restore what the same token deleted inside it in the hour before", true)
    : NO_INPUT;
  return dialog(`Restore ${path}`, () =>
    form("Restore", [RENAMABLE.includes(kind) && to.element, contents.element], async () =>
      saved(
        await write(`sys/trash/restore/${path}`, {
          id,
          to: to.value() === path ? undefined : to.value(),
          contents: contents.value(),
        }),
        location.hash,
        "Restored",
      ),
    ),
  );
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
