// The namespaces below the selected one.

import { checkUnused, list, remove, write } from "../lib/api.js";
import { button, destructive, dialog, form } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { OPTIONAL, line } from "../lib/inputs.js";
import { objectEditor } from "../lib/object-editor.js";
import { requires } from "../lib/permissions.js";
import { go, href, namespace } from "../lib/route.js";
import { trimSlashes } from "../lib/text.js";
import {
  RESTORABLE,
  badge,
  deleted,
  details,
  empty,
  entry,
  filtered,
  header,
  metadataBadges,
  muted,
  saved,
} from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

const NAMESPACES = "sys/namespaces/";

/** @type {Page} */
export async function namespaces() {
  const { keys, key_info } = await list(NAMESPACES);
  return [
    header("Namespaces", [], requires("write", `${NAMESPACES}*`, button("New namespace", create, "primary"))),
    keys.length
      ? filtered(keys, ["Name", "Metadata", "Actions"], (key) => row(trimSlashes(key), key_info[key]))
      : empty("No namespaces here", "A namespace gives a team its own engines, policies and logins."),
  ];
}

/** @type {(name: string, info: Json) => Content[]} */
function row(name, { locked, custom_metadata }) {
  const path = `${NAMESPACES}api-lock/${locked ? "unlock" : "lock"}/${name}`;
  const lock = destructive(
    "Lock",
    `All requests to ${name} and its descendants are rejected until it is unlocked.`,
    async () => {
      const { data } = await write(path);
      await dialog(`${name} is locked`, () => [
        muted("Keep this key. Without it, only a root token can unlock."),
        details(data, ["unlock_key"]),
      ]);
      go();
    },
  );
  return [
    div(
      "row",
      entry(name, href("home", "", { ns: trimSlashes(`${namespace()}/${name}`) }), "layers"),
      locked && badge("locked", "warning"),
    ),
    metadataBadges(custom_metadata),
    div(
      "row",
      requires("update", path, locked ? button("Unlock", () => unlock(path)) : lock),
      requires(
        "delete",
        NAMESPACES + name,
        destructive(
          "Delete",
          `${name} is deleted with all its secrets, and its tokens and leases are revoked. ${RESTORABLE}`,
          () => remove(NAMESPACES + name).then(deleted),
        ),
      ),
    ),
  ];
}

/** @type {() => Promise<unknown>} */
function create() {
  const [name, metadata] = [line("Name"), objectEditor({}, { label: "Metadata" })];
  return dialog("New namespace", () =>
    form("Create", [name.element, metadata.element], async () => {
      await checkUnused(NAMESPACES + name.value());
      await saved(await write(NAMESPACES + name.value(), { custom_metadata: metadata.value() }));
    }),
  );
}

/** @type {(path: string) => Promise<unknown>} */
function unlock(path) {
  const key = line("Unlock key", { ...OPTIONAL, type: "password" }, "A root token needs none.");
  return dialog("Unlock", () =>
    form("Unlock", key.element, () => write(path, { unlock_key: key.value() }).then(() => go())),
  );
}
