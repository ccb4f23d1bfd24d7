// Paths and rights as people think of them, and the policy rules that they need.

import { ignore, list, mapRequests, mounts } from "../lib/api.js";
import { button, withCode } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { OPTIONAL, dropdown, line } from "../lib/inputs.js";
import { shellQuote, trimSlashes } from "../lib/text.js";
import { KvStore, isKv } from "./kv-store.js";

/** @import {Rules} from "../lib/hcl.js" */
/** @import {Input} from "../lib/inputs.js" */
/** @import {Json} from "../lib/text.js" */

/** `missing` lists the paths at which no secret exists. @typedef {{rules: Rules, missing: () => Promise<string[]>, example: () => Promise<import("./snippets.js").Example>}} Rights */
/** The project `roles` and the `ownRules` of the other paths together give the rights. @typedef {Rights & {roles: string[], ownRules: Rules}} Choice */

const LEVELS = { read: "Read", write: "Read and write", manage: "Read, write and delete" };
/** @type {Record<string, string[]>} */
const CAPABILITIES = {
  read: ["read"],
  write: ["read", "create", "update", "patch"],
  manage: ["read", "create", "update", "patch", "delete"],
};

/** By engine type: the list of names, and the endpoints that use one. @type {Record<string, string[]>} */
const USES = {
  database: ["roles", "creds"],
  aws: ["roles", "creds"],
  azure: ["roles", "creds"],
  kubernetes: ["roles", "creds"],
  pki: ["roles", "issue", "sign"],
  ssh: ["roles", "sign"],
  transit: ["keys", "encrypt", "decrypt", "sign", "verify"],
};
const SUGGESTED_MOUNTS_MAX = 30;

/** @type {() => Promise<Input<Choice>>} */
export async function rightsInput() {
  const engines = (await mounts()).secret;
  const suggestions = (
    await mapRequests(Object.entries(engines).slice(0, SUGGESTED_MOUNTS_MAX), suggest)
  ).flat();
  const projects = (await list("sys/projects").catch(ignore(403)))?.key_info ?? {};
  const roles = Object.values(projects).flatMap((project) => project.roles);
  const rows = div("stack tight");
  /** @type {Set<() => Choice[]>} */
  const readers = new Set();
  /** @type {() => void} */
  function add() {
    const [path, level] = [
      line("Path", { ...OPTIONAL, placeholder: "secret/shop" }, "", suggestions),
      dropdown("Rights", LEVELS),
    ];
    /** @type {() => Choice[]} */
    const reader = () => (path.value() ? [choose(engines, roles, path.value(), level.value())] : []);
    const discard = button(
      "Remove",
      () => {
        readers.delete(reader);
        row.remove();
        rows.dispatchEvent(new Event("input", { bubbles: true }));
      },
      "quiet",
    );
    const row = div("rule", path.element, level.element, discard);
    row.oninput = () => void (level.element.hidden = locate(engines, path.value())?.isUse ?? false);
    readers.add(reader);
    rows.append(row);
    row.querySelector("input")?.focus();
  }
  add();
  const hint = withCode(
    "A secret or folder, with everything below it; or an endpoint such as `database/creds/ROLE`.",
  );
  return {
    element: div("stack tight", rows, h("small", {}, hint), div("row", button("Add path", add, "quiet"))),
    value() {
      const all = [...readers].flatMap((reader) => reader());
      if (!all.length) throw new Error("Enter a path to give access to.");
      return {
        rules: all.flatMap(({ rules }) => rules),
        roles: [...new Set(all.flatMap((one) => one.roles))],
        ownRules: all.flatMap(({ ownRules }) => ownRules),
        example: all[0].example,
        missing: async () => (await mapRequests(all, ({ missing }) => missing())).flat(),
      };
    },
  };
}

/** Uses one of the project `roles` if the path is an environment. @type {(engines: Json, roles: string[], typed: string, level: string) => Choice} */
function choose(engines, roles, typed, level) {
  const environment = /^\/?secret\/([^/]+\/[^/]+)$/.exec(typed)?.[1] ?? "";
  const role = `${environment}:${level === "read" ? "read" : "write"}`;
  const isRole = roles.includes(role);
  const rights = translate(engines, typed, isRole && level === "write" ? "manage" : level);
  return isRole
    ? { ...rights, rules: rights.rules.filter(([path]) => !path.endsWith("*")), roles: [role], ownRules: [] }
    : { ...rights, roles: [], ownRules: rights.rules };
}

/** @type {(mount: [string, Json]) => Promise<string[]>} */
async function suggest([base, mount]) {
  const [names, ...endpoints] = USES[mount.type] ?? [];
  const path = mount.type === "kv" ? new KvStore(base, mount).path("metadata", "") : names && base + names;
  const keys = (path && (await list(path).catch(ignore(403)))?.keys) || [];
  return keys
    .slice(0, 100)
    .flatMap((key) => (names ? endpoints.map((one) => `${base}${one}/${key}`) : base + key));
}

/** @type {(engines: Json, typed: string) => {base: string, name: string, isUse: boolean} | undefined} */
function locate(engines, typed) {
  const path = trimSlashes(typed.replace(/\/\*$/, ""));
  const base = Object.keys(engines).find((one) => `${path}/`.startsWith(one));
  if (!base) return undefined;
  const name = path.slice(base.length);
  return { base, name, isUse: USES[engines[base].type]?.includes(name.split("/")[0], 1) };
}

/** The secret `name`, or one in the folder of that name. @type {(store: KvStore, name: string) => Promise<string | undefined>} */
async function firstSecret(store, name) {
  /** @type {(folder: string) => Promise<string[]>} */
  async function children(folder) {
    const { keys } = await list(
      store.path("metadata", folder),
      "LIST",
      store.versioned ? { exclude_deleted: "true" } : {},
    );
    return keys.map((key) => folder + key);
  }
  if ((await children(name.replace(/[^/]*$/, ""))).includes(name)) return name;
  let found = name && `${name}/`;
  do {
    const names = await children(found);
    found = names.find((one) => !one.endsWith("/")) ?? names[0];
  } while (found?.endsWith("/"));
  return found;
}

/** @type {(engines: Json, typed: string, level: string) => Rights} */
function translate(engines, typed, level) {
  const found = locate(engines, typed);
  if (!found)
    throw new Error(
      `No secrets engine is enabled at ${typed}. A path starts with its engine, as in secret/shop.`,
    );
  const { base, name, isUse } = found;
  const store = new KvStore(base, engines[base]);
  if (store.versioned && name.startsWith("data/"))
    throw new Error(`Omit data/ from ${typed}. For a folder of that name, use the policy editor.`);
  if (name.slice(0, -1).includes("*"))
    throw new Error(`A * works only at the end of a path. Use + for any one folder, as in ${base}+/db.`);
  const names = !name ? ["*"] : name.endsWith("*") ? [name] : [name, `${name}/*`];
  /** @type {(prefix: string, capabilities: string[]) => Rules} */
  const rules = (prefix, capabilities) => names.map((one) => [store.path(prefix, one), capabilities]);
  const sample = !name || /[/*]$/.test(typed) ? names[names.length - 1].replace(/\*$/, "NAME") : name;
  const reads = !isUse || (name.startsWith("creds") && engines[base].type !== "kubernetes");
  /** @type {Rights["example"]} */
  async function example() {
    const target =
      (isKv(engines[base]) && (await firstSecret(store, name).catch(ignore(400, 403)))) || sample;
    return {
      command: `conclave ${isKv(engines[base]) ? "kv get" : reads ? "read" : "path-help"} ${shellQuote(base + target)}`,
      path: reads ? store.path("data", target) : undefined,
      versioned: store.versioned,
    };
  }
  /** @type {Rights["missing"]} */
  async function missing() {
    if (!isKv(engines[base]) || !name || /[*+]/.test(name)) return [];
    // A token that cannot list cannot tell.
    return (await firstSecret(store, name).catch(() => name)) ? [] : [base + name];
  }
  if (isUse)
    return {
      example,
      missing,
      rules: [[base + (name.includes("/") ? name : `${name}/*`), [reads ? "read" : "update"]]],
    };
  if (!store.versioned) return { example, missing, rules: rules("", [...CAPABILITIES[level], "list"]) };
  const removal =
    level === "manage" ? ["delete", "undelete"].flatMap((prefix) => rules(prefix, ["update"])) : [];
  return {
    example,
    missing,
    rules: [...rules("data", CAPABILITIES[level]), ...rules("metadata", ["read", "list"]), ...removal],
  };
}
