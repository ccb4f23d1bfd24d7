// The page of any engine or auth method, generated from its OpenAPI document.

import { ignore, read, remove, write } from "../lib/api.js";
import { destructive, form, problem, toast, withCode } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { Endpoints } from "../lib/openapi.js";
import { go, href } from "../lib/route.js";
import { schemaFields } from "../lib/schema-form.js";
import { title } from "../lib/text.js";
import { badge, card, entry, filtered, header, table, tabs } from "../lib/views.js";
import { expiring } from "./certificates.js";
import { collection } from "./collection.js";
import { operationForm, tasks } from "./operation.js";

/** @import {Content} from "../lib/dom.js" */
/**
 * @typedef {object} Mount
 * @property {string} base Its API path.
 * @property {string} heading
 * @property {string} [parent] The heading of the list that it is in.
 * @property {string} [entry] The path that tunes and disables it.
 * @property {Record<string, string>} [lists] The lists that get a tab, with their labels. Defaults to all.
 */
/**
 * @typedef {object} Tab
 * @property {Endpoints} endpoints
 * @property {Record<string, string>} query
 * @property {(query?: Record<string, string>) => string} link A link to this tab, unless the query names another.
 */

/** For lists whose path makes a poor label. @type {Record<string, string>} */
const LIST_LABELS = {
  "acme/mgmt/account/keyid": "ACME accounts",
  certs: "Certificates",
  config: "Connections",
  library: "Library",
};

/** @type {(route: import("../lib/route.js").Route, mount: Mount) => Promise<Content>} */
export async function engine({ page, path, query }, mount) {
  const endpoints = await Endpoints.load(mount.base);
  /** @type {Map<string, (tab: Tab) => Promise<Content>>} */
  const views = new Map();
  for (const task of tasks(endpoints))
    views.set(task.label, () => operationForm(endpoints, task.operation, query.item, task));
  if (endpoints.find("GET", "certs/expiring")) views.set("Expiring", expiring);
  const lists = endpoints.collections();
  for (const [path, label] of mount.lists
    ? Object.entries(mount.lists)
    : lists.map(({ path }) => [path, LIST_LABELS[path] ?? title(path).replace(/s?$/, "s")])) {
    const list = lists.find((one) => one.path === path);
    if (list) views.set(label, (tab) => collection(list, tab));
  }
  views.set("Settings", (tab) => settings(mount, page, tab)).set("All operations", operations);
  const [current, view] = [...views].find(([label]) => label === query.tab) ?? [...views][0];
  /** @type {Tab["link"]} */
  const link = (more) => href(page, path, { tab: current, ...more });
  const content = await view({ endpoints, query, link }).catch(problem);
  return [
    header(mount.heading, mount.parent ? [[mount.parent, href(page)]] : []),
    tabs(
      [...views.keys()].map((tab) => [tab, link({ tab })]),
      current,
    ),
    div("stack", content),
  ];
}

/** @type {(mount: Mount, page: string, tab: Tab) => Promise<Content>} */
async function settings({ base, entry: mountPath }, page, { endpoints, query, link }) {
  const all = endpoints
    .settings()
    .map((operation) => ({ ...operation, label: title(operation.path), path: base + operation.path }));
  const tune =
    mountPath &&
    (await Endpoints.load(`${mountPath}tune`)).operations.find(({ method }) => method === "POST");
  if (tune) all.push({ ...tune, label: "Mount", path: `${mountPath}tune` });
  const chosen = all.find(({ label }) => label === query.item);
  if (!chosen) {
    return [
      table(
        ["Setting", "Description"],
        all.map(({ label, summary }) => [entry(label, link({ item: label })), withCode(summary)]),
      ),
      mountPath &&
        div(
          "row",
          destructive(
            "Disable",
            `All data of ${base} is deleted permanently, and its leases and tokens are revoked.`,
            () => remove(mountPath).then(() => go(href(page))),
          ),
        ),
    ];
  }
  const fields = schemaFields(chosen.schema, (await read(chosen.path).catch(ignore(400, 404))) ?? {});
  return card(
    h("h2", {}, chosen.label),
    form(
      "Save",
      fields.element,
      async () => {
        await write(chosen.path, fields.value(chosen.label === "Mount"));
        toast("Settings saved");
        go(link());
      },
      { cancel: link() },
    ),
  );
}

/** @type {(tab: Tab) => Promise<Content>} */
async function operations({ endpoints, query, link }) {
  const all = Object.fromEntries(endpoints.operations.map((one) => [`${one.method} ${one.path}`, one]));
  if (Object.hasOwn(all, query.operation)) return operationForm(endpoints, all[query.operation], query.item);
  return filtered(Object.keys(all), ["Path", "Method", "Description"], (operation) => {
    const { path, method, summary } = all[operation];
    return [entry(path, link({ operation })), badge(method), withCode(summary)];
  });
}
