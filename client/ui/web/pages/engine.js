// The page of any engine or auth method, generated from its OpenAPI document.

import { ignore, read, remove, write } from "../lib/api.js";
import { destructive, form, problem, withCode } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { Endpoints, capabilityOf } from "../lib/openapi.js";
import { can, requires } from "../lib/permissions.js";
import { go, href } from "../lib/route.js";
import { schemaFields } from "../lib/schema-form.js";
import { title, trimSlashes } from "../lib/text.js";
import { RESTORABLE, badge, card, empty, entry, filtered, header, saved, table, tabs } from "../lib/views.js";
import { collection } from "./collection.js";
import { operationForm, taskForm, tasks } from "./operation.js";

/** @import {Route} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */
/** @import {Content} from "../lib/dom.js" */
/**
 * @typedef {object} Mount
 * @property {string} base Its API path.
 * @property {string} heading
 * @property {string} [parent] The heading of the list that it is in.
 * @property {string} [entry] The path that tunes and disables it.
 */
/**
 * @typedef {object} Tab
 * @property {Design} design
 * @property {Endpoints} endpoints
 * @property {Record<string, string>} query
 * @property {(query?: Record<string, string>) => string} link A link to this tab, unless the query names another.
 */
/** @typedef {(tab: Tab) => Promise<Content>} View */
/** Label, view, and the capability that it needs on a path: in the mount, unless that starts with a slash. @typedef {[string, View, string?, string?]} Entry */
/**
 * The designed parts of a mount's page. The maps are keyed by the path of a list.
 * @typedef {object} Design
 * @property {Entry[]} [tabs] Replace the generated tasks.
 * @property {Entry[]} [later] Tabs after the lists.
 * @property {Record<string, string>} [lists] The lists that get a tab, with their labels. Defaults to all.
 * @property {Record<string, View>} [create] Replace the generated forms for new objects.
 * @property {Record<string, (data: Json) => Promise<Content>>} [records] Replace an object's generated details.
 * @property {Record<string, (tab: Tab, data: Json) => Promise<Content>>} [sections] Follow an object's details.
 */

/** For lists whose path makes a poor label. @type {Record<string, string>} */
const LIST_LABELS = {
  certs: "Certificates",
  library: "Library",
};

/** @type {(route: Route, mount: Mount, design?: Design) => Promise<Content>} */
export async function engine({ page, path, query }, mount, design = {}) {
  const endpoints = await Endpoints.load(mount.base);
  const all = entries(page, mount, endpoints, design);
  const permitted = await Promise.all(
    all.map(
      ([, , capability, path = ""]) =>
        !capability || can(path.startsWith("/") ? path.slice(1) : mount.base + path, capability),
    ),
  );
  const offered = all.filter(([label], index) => permitted[index] || label === query.tab);
  const [current, view] = offered.find(([label]) => label === query.tab) ?? offered[0];
  /** @type {Tab["link"]} */
  const link = (more) => href(page, path, { tab: current, ...more });
  const content = await view({ design, endpoints, query, link }).catch(problem);
  return [
    header(mount.heading, mount.parent ? [[mount.parent, href(page)]] : []),
    tabs(
      offered.map(([tab]) => [tab, link({ tab })]),
      current,
    ),
    div("stack", content),
  ];
}

/** @type {(page: string, mount: Mount, endpoints: Endpoints, design: Design) => Entry[]} */
function entries(page, mount, endpoints, design) {
  const lists = endpoints.collections();
  const labels = design.lists
    ? Object.entries(design.lists)
    : lists.map(({ path }) => [path, LIST_LABELS[path] ?? title(path).replace(/s?$/, "s")]);
  /** @type {(names: string) => string | undefined} */
  const labelFor = (names) => labels.find(([path]) => path === names)?.[1];
  /** @type {Entry[]} */
  const everyday =
    design.tabs ??
    tasks(endpoints).map((task) => [
      task.label,
      (tab) => taskForm(task, tab, labelFor(task.names)),
      capabilityOf(task.operation),
      task.operation.path.replace(/\{.*/, "*"),
    ]);
  /** @type {Entry[]} */
  const collections = labels.flatMap(([path, label]) => {
    const objects = lists.find((one) => one.path === path);
    return objects ? [[label, (tab) => collection(objects, tab), "list", `${path}/`]] : [];
  });
  return [
    ...everyday,
    ...collections,
    ...(design.later ?? []),
    ["Settings", (tab) => settings(mount, page, tab)],
    ["Advanced", operations],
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
    const permitted = await Promise.all(all.map(({ path }) => can(path, "write")));
    return [
      !permitted.includes(true)
        ? empty("No settings for you", "Your token may not change any.")
        : table(
            ["Setting", "Description"],
            all
              .filter((_, index) => permitted[index])
              .map(({ label, summary }) => [entry(label, link({ item: label })), withCode(summary)]),
          ),
      mountPath &&
        div(
          "row",
          requires(
            "delete",
            trimSlashes(mountPath),
            destructive(
              "Disable",
              `All data of ${base} is deleted, and its leases and tokens are revoked. ${RESTORABLE}`,
              () => remove(mountPath).then(() => go(href(page))),
            ),
          ),
        ),
    ];
  }
  const fields = await schemaFields(
    base,
    chosen.schema,
    (await read(chosen.path).catch(ignore(400, 404))) ?? {},
  );
  return card(
    h("h2", {}, chosen.label),
    form(
      "Save",
      fields.element,
      async () => {
        await saved(
          await write(chosen.path, fields.value(chosen.label === "Mount")),
          link(),
          "Settings saved",
        );
      },
      { cancel: link() },
    ),
  );
}

/** @type {(tab: Tab) => Promise<Content>} */
async function operations({ endpoints, query, link }) {
  const all = Object.fromEntries(endpoints.operations.map((one) => [`${one.method} ${one.path}`, one]));
  if (Object.hasOwn(all, query.operation)) return operationForm(endpoints, all[query.operation], query.item);
  const permitted = await Promise.all(
    Object.values(all).map((one) =>
      can(
        endpoints.base +
          one.path.replace(/\{.*/, "*") +
          (one.method === "LIST" && !one.path.includes("{") ? "/" : ""),
        capabilityOf(one),
      ),
    ),
  );
  return filtered(
    Object.keys(all).filter((_, index) => permitted[index]),
    ["Path", "Method", "Description"],
    (operation) => {
      const { path, method, summary } = all[operation];
      return [entry(path, link({ operation })), badge(method), withCode(summary)];
    },
  );
}
