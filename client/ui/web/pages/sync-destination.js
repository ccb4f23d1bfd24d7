// One destination of a sync: its sources and its items. A change shows its plan first.

import { ignore, post, read, request } from "../lib/api.js";
import { button, confirmed, dialog, form, linkButton, notice, problem } from "../lib/controls.js";
import { div, fill } from "../lib/dom.js";
import { OPTIONAL, cards, dropdown, line } from "../lib/inputs.js";
import { shownName } from "../lib/keys.js";
import { requires } from "../lib/permissions.js";
import { go, href } from "../lib/route.js";
import { time } from "../lib/text.js";
import {
  badge,
  details,
  empty,
  filtered,
  header,
  muted,
  paged,
  saved,
  subheader,
  table,
  warnings,
} from "../lib/views.js";
import { environmentAt } from "./environment-restore.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

export const DESTINATIONS = "sys/sync/destinations";
/** Each poll waits this much longer than the one before. */
export const POLL_STEP_MS = 500;
const POLLS_MAX = 30;
/** @type {Record<string, string>} */
export const TONES = {
  synced: "good",
  pending: "warning",
  removing: "warning",
  skipped: "",
  held: "warning",
  orphaned: "warning",
  retained: "warning",
  detached: "warning",
  failed: "bad",
};
/** What a user can confirm for the items that wait for a decision. */
const CONFIRMATIONS = [
  {
    status: "held",
    field: "release_held",
    label: "Release",
    about: "Held items are not synced, because their copies may be newer than the restored values.",
    consequence: "The held copies are replaced with this cluster's values, which may be older.",
  },
  {
    status: "orphaned",
    field: "delete_orphaned",
    label: "Delete orphans",
    about:
      "Orphaned copies have had no source since a restore or promotion. conclave sync import reads them back if the platform allows that.",
    consequence: "The orphaned copies are deleted at the platform.",
  },
  {
    status: "retained",
    field: "release_deletions",
    label: "Release deletions",
    about: "Retained copies have lost their secrets, but their deletion exceeds max_deletions.",
    consequence: "The retained copies are deleted at the platform.",
  },
];

/** The server ends a name at its `=`. @type {(name: string) => string} */
const cut = (name) => shownName(name).replace(/=$/, "=…");

/** @type {(counts: Record<string, number>) => HTMLElement} */
export const countBadges = (counts) =>
  div(
    "row",
    Object.keys(TONES).map((name) => counts[name] > 0 && badge(`${counts[name]} ${name}`, TONES[name])),
  );

/** @type {(data: Json) => HTMLElement | undefined} */
export const heldNotice = ({ held }) =>
  held && notice("warning", `Syncs are on hold, so nothing is sent: ${held}`);

/** @type {(path: string) => HTMLElement} */
export const notShown = (path) => empty("Not shown", `Your token needs read on ${path}.`);

/** `id` is `TYPE/NAME`. @type {(id: string, parents: string[][]) => Promise<Content>} */
export async function destination(id, parents) {
  const path = `${DESTINATIONS}/${id}`;
  const [settings, associations, list] = await Promise.all([
    read(path).catch(ignore(403)),
    read(`${path}/associations`).catch(ignore(403)),
    items(path).catch(ignore(403)),
  ]);
  const reconcile = button("Reconcile", async () =>
    saved(await post(`${path}/reconcile`, {}), location.hash, "Drift check requested"),
  );
  const [disconnect, add] = [
    button("Disconnect", () => disconnection(path, id), "danger"),
    button("Add source", () => addition(path), "primary"),
  ];
  return [
    header(
      id,
      parents,
      requires("update", `${path}/reconcile`, reconcile),
      settings && requires("update", path, linkButton("Edit", href("sync", id, { view: "edit" }))),
      requires("delete", path, disconnect),
    ),
    settings?.purge_initiated_at && notice("warning", "This destination is being deleted."),
    settings &&
      details({ address: settings.address, regions: settings.regions, identity: settings.identity }),
    subheader("Sources", requires("update", `${path}/associations/set`, add)),
    associations ? sources(path, associations.sources) : notShown(`${path}/associations`),
    subheader("Items", button("Refresh", go, "quiet")),
    list ?? notShown(`${path}/items`),
  ];
}

/** @type {(path: string, sources: Json[]) => HTMLElement} */
function sources(path, sources) {
  /** @type {(source: Json) => Content[]} */
  const row = (source) => [
    [div("row", source.path, badge(source.kind)), source.error && notice("bad", source.error)],
    [source.granularity, muted(source.secret_name_template)],
    [time(source.created_at), source.created_by && muted(`by ${source.created_by}`)],
    requires(
      "update",
      `${path}/associations/remove`,
      button("Remove", () => change(path, "remove", { path: source.path }), "danger"),
    ),
  ];
  return sources.length
    ? table(["Source", "Stored as", "Added", "Actions"], sources.map(row))
    : empty("No sources yet", "Add a secret, a folder or a static role.");
}

/** Reloads itself for a while if some are pending. @type {(path: string) => Promise<HTMLElement>} */
async function items(path) {
  /** @type {(after?: string) => Promise<Json>} */
  const load = (after) => request("GET", `${path}/items`, { query: after ? { after } : {} });
  const element = div("stack");
  /** @type {(polls: number) => Promise<void>} */
  async function show(polls) {
    const first = await load();
    const { counts, held } = first.data;
    const list = await paged(async (after) => (after ? load(after) : first), "items", itemTable);
    fill(element, confirmations(path, counts), list);
    // An item keeps its earlier error until it is tried again.
    const mayChange = counts.pending + counts.removing > 0 || (counts.failed > 0 && polls < 2);
    /** @type {() => unknown} */
    const again = () =>
      element.isConnected &&
      !element.contains(document.activeElement) &&
      show(polls + 1).catch((error) => fill(element, problem(error)));
    if (mayChange && !held && polls < POLLS_MAX) setTimeout(again, POLL_STEP_MS * (polls + 1));
  }
  await show(0);
  return element;
}

/** Explains the held and orphaned items, and offers their plans. @type {(path: string, counts: Json) => Content} */
function confirmations(path, counts) {
  const due = CONFIRMATIONS.filter(({ status }) => counts[status] > 0);
  return due.map(({ field, label, about, consequence }) => {
    const body = { [field]: true };
    const confirm = button(label, async () => {
      if (await confirmed(label, consequence, await plan(path, body)))
        await saved(
          await post(`${path}/reconcile`, body),
          location.hash,
          "Saved; see the items for the result",
        );
    });
    return div("row", notice("warning", about), requires("update", `${path}/reconcile`, confirm));
  });
}

/** @type {(items: Json[], first: Json) => Content} */
function itemTable(items, first) {
  /** @type {(item: Json) => Content[]} */
  const row = (item) => [
    [cut(item.name), item.region && muted(item.region)],
    origin(item),
    [
      item.version || "",
      item.synced_version > 0 && item.synced_version !== item.version && muted(`has ${item.synced_version}`),
    ],
    item.updated_at && time(item.updated_at),
    [badge(item.status, TONES[item.status]), item.error && muted(item.error), item.note && muted(item.note)],
  ];
  const columns = ["Name", "Source", "Version", "Updated", "Status"];
  return [
    heldNotice(first),
    items.length
      ? filtered(items, columns, row, countBadges(first.counts), searched)
      : empty("No items", "Each name at the destination is an item."),
  ];
}

/** @type {(item: Json) => string} */
const origin = ({ source, key }) => (key ? `${source}#${cut(key)}` : source);

/** @type {(item: Json) => string} */
const searched = (item) => [item.name, item.region, origin(item), item.status ?? item.action].join(" ");

/** @type {(value?: string) => import("../lib/inputs.js").Input<string>} */
export const referable = (value) =>
  line(
    "References",
    { ...OPTIONAL, value },
    "The secrets that `${ref:…}` may name, separated by commas. `self` is the source, and is the default for an environment. Other sources send references as text.",
  );

/** @type {(path: string) => Promise<unknown>} */
function addition(path) {
  const source = line(
    "Source",
    { placeholder: "secret/shop/prod" },
    "A secret or a project's environment, a folder that ends in `/`, or `database/static-creds/ROLE`.",
  );
  const granularity = dropdown("Store", {
    "": "As the destination does",
    "secret-path": "Each secret as one JSON object",
    "secret-key": "Each key on its own",
  });
  const template = line(
    "Name template",
    OPTIONAL,
    "Such as `{{ .SecretKey }}`. The default is the destination's.",
  );
  const references = referable();
  return dialog("Add source", () =>
    form("Show plan", [source.element, granularity.element, template.element, references.element], async () =>
      change(path, "set", {
        path: source.value(),
        references: references.value() || ((await environmentAt(source.value())) && "self"),
        granularity: granularity.value() || undefined,
        secret_name_template: template.value() || undefined,
      }),
    ),
  );
}

/** Sets or removes an association, if the user agrees to the plan. @type {(path: string, verb: "set" | "remove", body: Json) => Promise<void>} */
export async function change(path, verb, body) {
  const remove = verb === "remove" || undefined;
  const [label, consequence] = remove
    ? ["Remove", `${body.path} is no longer synced, and its copies are deleted.`]
    : ["Sync", `${body.path} is copied to the destination, now and whenever it changes.`];
  if (!(await confirmed(label, consequence, await plan(path, { ...body, remove })))) return;
  await saved(
    await post(`${path}/associations/${verb}`, body),
    location.hash,
    "Saved; see the items for the result",
  );
}

/** What the change in `body` would do. @type {(path: string, body: Json) => Promise<Content>} */
async function plan(path, body) {
  /** @type {Json[]} */
  const all = [];
  let page;
  do {
    page = await post(`${path}/plan`, { ...body, after: page?.data.next });
    all.push(...page.data.items);
  } while (page.data.next);
  const changes = all.filter(({ action }) => action !== "none");
  /** @type {(change: Json) => Content} */
  const change = ({ attribute, from, to }) =>
    muted(`${attribute}: ${JSON.stringify(from)} → ${JSON.stringify(to)}`);
  /** @type {(item: Json) => Content[]} */
  const row = (item) => [
    badge(item.action, ["error", "delete"].includes(item.action) ? "bad" : ""),
    [
      cut(item.name),
      item.region && muted(item.region),
      (item.changes ?? []).map(change),
      item.note && muted(item.note),
      item.error && notice("bad", item.error),
    ],
    origin(item),
  ];
  return [
    warnings(page),
    changes.length > 0 && filtered(changes, ["Action", "Name", "Source"], row, [], searched),
    muted(`${changes.length} planned, ${all.length - changes.length} unchanged.`),
  ];
}

/** @type {(path: string, id: string) => Promise<unknown>} */
function disconnection(path, id) {
  const copies = cards("Its copies at the platform", {
    force_delete: { label: "Keep them", about: "They are no longer updated." },
    purge: { label: "Delete them", about: "Whatever reads them there stops working." },
  });
  /** @type {() => Promise<void>} */
  async function submit() {
    const isPurge = copies.value() === "purge";
    const consequence = `The copies of ${id} are deleted at the platform.`;
    if (isPurge && !(await confirmed("Delete", consequence, await plan(path, { remove: true })))) return;
    const response = await request("DELETE", path, { query: { [copies.value()]: "true" } });
    // A warning says that the deletion is still running.
    await saved(response, href("sync"), response.warnings?.length ? "Deletion started" : "Disconnected");
  }
  return dialog(`Disconnect ${id}`, () =>
    form("Disconnect", copies.element, submit, { style: "danger solid" }),
  );
}
