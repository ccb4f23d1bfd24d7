// Comparing two folders, and finding the secrets that have a key.

import { ignore, list, mapRequests, mounts } from "../lib/api.js";
import { button, dialog, notice } from "../lib/controls.js";
import { line } from "../lib/inputs.js";
import { href } from "../lib/route.js";
import { count, trimSlashes } from "../lib/text.js";
import { badge, empty, entry, filtered, muted, queryForm } from "../lib/views.js";
import { KvStore, isKv } from "./kv-store.js";
import { changedKeys, difference } from "./kv-versions.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

const SECRETS_MAX = 5000;

/** Relative names. A folder that could not be listed ends in a slash. @type {(store: KvStore, folder: string) => Promise<string[]>} */
export async function secretsBelow(store, folder) {
  const { keys } = await store.scan(folder);
  if (keys.length > SECRETS_MAX)
    throw new Error(
      `${store.base}${folder} has more than ${count(SECRETS_MAX, "secret")}. Choose a subfolder.`,
    );
  return keys;
}

/** @type {(names: string[]) => HTMLElement | false} */
const unreadable = (names) =>
  names.length > 0 &&
  notice(
    "warning",
    `${count(names.length, "path")} could not be read: ${names.slice(0, 10).join(", ")}${names.length > 10 ? ", …" : ""}`,
  );

/** @type {(store: KvStore, folder: string) => Promise<Content>} */
export async function findKey(store, folder) {
  const key = line(
    "Key name",
    { autofocus: true, placeholder: "password" },
    "Any part of it, in this folder and below. Values are not searched.",
  );
  return queryForm("Find", key.element, async () => {
    const [names, wanted] = [await secretsBelow(store, folder), key.value().toLowerCase()];
    const all = await mapRequests(names, async (name) => {
      const data = name.endsWith("/") ? undefined : await store.keys(folder + name).catch(ignore(403));
      return { name, keys: data && keyPaths(data).filter((one) => one.toLowerCase().includes(wanted)) };
    });
    const found = all.filter(({ keys }) => keys?.length);
    return [
      unreadable(all.filter(({ keys }) => !keys).map(({ name }) => name)),
      found.length
        ? filtered(
            found,
            ["Secret", "Keys"],
            ({ name, keys }) => [entry(name, store.link(folder + name), "key"), keys.join(", ")],
            [],
            ({ name }) => name,
          )
        : empty("No secret has such a key", `Searched ${count(names.length, "secret")}.`),
    ];
  });
}

/** @type {(data: Json) => string[]} */
const keyPaths = (data) =>
  Object.entries(data).flatMap(([key, value]) => [
    key,
    ...(value?.constructor === Object ? keyPaths(value).map((inner) => `${key}.${inner}`) : []),
  ]);

/** @type {(store: KvStore, folder: string) => Promise<Content>} */
export async function compareFolders(store, folder) {
  const parent = folder.replace(/[^/]*\/$/, "");
  const siblings = (await list(store.path("metadata", parent)).catch(ignore(403)))?.keys.filter(
    (name) => name.endsWith("/") && parent + name !== folder,
  );
  const other = line(
    "Compare with",
    { autofocus: true, placeholder: `${store.base}production/` },
    "A folder in any key-value engine.",
    siblings?.map((name) => store.base + parent + name),
  );
  return queryForm("Compare", other.element, async () => {
    const paths = [store.base + folder, `${trimSlashes(other.value())}/`];
    const [left, right] = await Promise.all(paths.map(readFolder));
    const denied = [...new Set([...left.denied, ...right.denied])];
    const names = [...new Set([...left.secrets.keys(), ...right.secrets.keys()])]
      .filter((name) => !denied.some((one) => (one.endsWith("/") ? name.startsWith(one) : name === one)))
      .sort();
    const pairs = names.map((name) => ({ name, a: left.secrets.get(name), b: right.secrets.get(name) }));
    const different = pairs.filter(({ a, b }) => !a || !b || changedKeys(a, b).length);
    /** @type {(pair: (typeof pairs)[0]) => Content[]} */
    const row = ({ name, a, b }) => [
      entry(name, href("secrets", paths[a ? 0 : 1] + name), "key"),
      a && b ? changedKeys(a, b).join(", ") : badge(`only in ${paths[a ? 0 : 1]}`, "warning"),
      button("Show", () => dialog(name, () => difference(a ?? {}, b ?? {}, paths))),
    ];
    return [
      unreadable(denied),
      muted(`${different.length} different, ${pairs.length - different.length} identical.`),
      different.length > 0 &&
        filtered(different, ["Secret", "Differs in", "Values"], row, [], ({ name }) => name),
    ];
  });
}

/** @type {(path: string) => Promise<{secrets: Map<string, Json>, denied: string[]}>} */
async function readFolder(path) {
  const mount = Object.entries((await mounts()).secret).find(
    ([base, one]) => path.startsWith(base) && isKv(one),
  );
  if (!mount) throw new Error(`${path} does not start with the path of a key-value engine.`);
  const [store, folder] = [new KvStore(...mount), path.slice(mount[0].length)];
  const [names, secrets] = [await secretsBelow(store, folder), new Map()];
  if (!names.length) throw new Error(`${path} has no secrets.`);
  const denied = await mapRequests(names, async (name) => {
    const secret = name.endsWith("/") ? undefined : await store.get(folder + name).catch(ignore(403));
    if (secret?.data) secrets.set(name, secret.data);
    return secret ? [] : [name];
  });
  return { secrets, denied: denied.flat() };
}
