// Browsing folders and viewing a secret.

import { grantedPaths, ignore, list, permissions, remove, write } from "../lib/api.js";
import { button, destructive, dialog, field, form, input, linkButton, notice } from "../lib/controls.js";
import { go, href } from "../lib/route.js";
import { time } from "../lib/text.js";
import { ancestors, card, empty, entry, filtered, header, muted, secretFields, tabs } from "../lib/views.js";
import { editor } from "./kv-editor.js";
import { versions } from "./kv-versions.js";
import { share } from "./share.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {KvStore} from "./kv-store.js" */

const SEARCH_FOLDERS_MAX = 500;

/** @type {(store: KvStore, route: import("../lib/route.js").Route) => Promise<Content>} */
export async function kv(store, { path, query }) {
  const name = path.slice(store.base.length);
  if (query.view === "new") return [top(store, `${name}New secret`), editor(store, name)];
  if (!name || name.endsWith("/")) return folder(store, name, query.view === "search");
  if (query.view === "edit") return [top(store, name), editor(store, name, await store.get(name))];
  if (query.view === "versions")
    return [top(store, name), sections(store, name, "Versions"), await versions(store, name)];
  return secret(store, name, query.version);
}

/** @type {(store: KvStore, name: string, ...actions: Content[]) => HTMLElement} */
function top(store, name, ...actions) {
  const folders = name
    ? [[store.base.slice(0, -1), store.link("")], ...ancestors("secrets", store.base, name)]
    : [];
  return header(
    /[^/]+\/?$/.exec(name)?.[0] ?? store.base,
    [["Secrets", href("secrets")], ...folders],
    ...actions,
  );
}

/** @type {(store: KvStore, name: string, current: string) => HTMLElement} */
const sections = (store, name, current) =>
  tabs(
    [
      ["Secret", store.link(name)],
      ["Versions", store.link(name, { view: "versions" })],
    ],
    current,
  );

/** @type {(store: KvStore, name: string, recursive: boolean) => Promise<Content>} */
async function folder(store, name, recursive) {
  const path = store.path("metadata", name);
  const [listed, can] = await Promise.all([
    (recursive ? search(path) : list(path)).catch(ignore(403)),
    permissions(store.path("move", name), `sys/mounts/${store.base}tune`),
  ]);
  const names =
    listed?.keys ??
    store
      .named(await grantedPaths())
      .filter((one) => one.startsWith(name) && one !== name)
      .map((one) => one.slice(name.length));
  const scope = recursive
    ? linkButton("This folder only", store.link(name))
    : linkButton("Search subfolders", store.link(name, { view: "search" }));
  const known = input({ required: true });
  return [
    top(
      store,
      name,
      !name &&
        can(`sys/mounts/${store.base}tune`, "read") &&
        linkButton("Settings", store.link("", { tab: "Settings" })),
      name &&
        store.versioned &&
        can(store.path("move", name), "update") &&
        button("Move", () => move(store, name)),
      linkButton("New secret", store.link(name, { view: "new" }), "primary"),
    ),
    !listed &&
      card(
        form(
          "Open",
          field(
            "Secret path",
            known,
            "Your token cannot list this folder, but it can open a secret by name.",
          ),
          () => go(store.link(name + known.value)),
        ),
      ),
    names.length
      ? filtered(
          names,
          ["Name"],
          (one) => [entry(one, store.link(name + one), one.endsWith("/") ? "folder" : "key")],
          listed && scope,
        )
      : listed &&
        empty("No secrets here yet", "Create one with New secret. A slash in its path makes a folder."),
  ];
}

/** Without the `scan` capability, lists folder by folder. Folders beyond the limit stay in the result. @type {(path: string) => Promise<{keys: string[]}>} */
async function search(path) {
  const scanned = await list(path, "SCAN").catch(ignore(403, 405));
  if (scanned) return scanned;
  const found = new Set((await list(path)).keys);
  let folders = 0;
  for (const name of found) {
    const below =
      name.endsWith("/") && folders++ < SEARCH_FOLDERS_MAX && (await list(path + name).catch(ignore(403)));
    if (!below) continue;
    found.delete(name);
    for (const child of below.keys) found.add(name + child);
  }
  return { keys: [...found].sort() };
}

/** @type {(store: KvStore, name: string, wanted?: string) => Promise<Content>} */
async function secret(store, name, wanted) {
  const [path, metadata, moves] = ["data", "metadata", "move"].map((prefix) => store.path(prefix, name));
  const [{ data, version, created }, can] = await Promise.all([
    store.get(name, wanted),
    permissions(path, metadata, moves),
  ]);
  const consequence = store.versioned
    ? `The latest version of ${name} is deleted. You can undelete it under Versions.`
    : `${name} is deleted permanently.`;
  const missing = version
    ? empty(`Version ${version} is deleted`, "Recover it under Versions, or write a new version.")
    : empty("No secret at this path", "It may have been moved or deleted.");
  return [
    top(
      store,
      name,
      data && button("Share once", () => share(data)),
      !wanted && [
        version > 0 && can(moves, "update") && button("Move", () => move(store, name)),
        data &&
          can(path, "delete") &&
          destructive("Delete", consequence, () => remove(path).then(() => go())),
        can(path, "update") &&
          linkButton(data ? "Edit" : "Create", store.link(name, { view: "edit" }), "primary"),
      ],
    ),
    version > 0 && can(metadata, "read") && sections(store, name, "Secret"),
    wanted && notice("info", `You are viewing version ${wanted}.`),
    data ? secretFields(data) : missing,
    data && created && muted(`Version ${version}, written ${time(created)}`),
  ];
}

/** @type {(store: KvStore, name: string) => Promise<unknown>} */
function move(store, name) {
  const to = input({ value: name, required: true });
  const recursive = name.endsWith("/");
  return dialog(`Move ${name}`, () =>
    form(
      "Move",
      field("New path", to, "All versions move. Programs that read the old path will no longer find them."),
      async () => {
        const [from, target] = [name, to.value].map((path) => path.replace(/\/$/, ""));
        await write(store.path("move", from), { to: target, recursive });
        go(store.link(recursive ? `${target}/` : target));
      },
    ),
  );
}
