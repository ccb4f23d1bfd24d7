// Page structure and the display of data.

import { button, input, notice, toast } from "./controls.js";
import { div, fill, h, icon } from "./dom.js";
import { href } from "./route.js";
import { duration, isEmpty, text, time, title } from "./text.js";

/** @import {Content} from "./dom.js" */
/** @import {Json} from "./text.js" */
/** Labels and their links. @typedef {string[][]} Links */

const PAGE_ROWS = 100;

/** @type {(heading: string, parents?: Links, ...actions: Content[]) => HTMLElement} */
export function header(heading, parents = [], ...actions) {
  const links = parents.map(([label, link]) => h("a", { href: link }, label));
  const trail = links.length > 0 && h("nav", { class: "breadcrumbs", "aria-label": "Breadcrumbs" }, links);
  return h("header", {}, div("", trail, h("h1", { tabindex: -1 }, heading)), div("row", ...actions));
}

/** Links to the folders above `path`, below `base`. @type {(page: string, base: string, path: string) => Links} */
export function ancestors(page, base, path) {
  const names = path.replace(/\/$/, "").split("/").slice(0, -1);
  return names.map((name, index) => [name, href(page, `${base}${names.slice(0, index + 1).join("/")}/`)]);
}

/** @type {(links: Links, current: string) => HTMLElement} */
export const tabs = (links, current) =>
  h(
    "nav",
    { class: "tabs", "aria-label": "Sections" },
    links.map(([label, link]) => h("a", { href: link, "aria-current": label === current && "page" }, label)),
  );

/** @type {(...content: Content[]) => HTMLElement} */
export const card = (...content) => div("card stack", ...content);

/** @type {(...content: Content[]) => HTMLElement} */
export const muted = (...content) => h("p", { class: "muted" }, ...content);

/** @type {(label: string, style?: string) => HTMLElement} */
export const badge = (label, style = "") => h("span", { class: `badge ${style}` }, label);

/** @type {(heading: string, advice: string) => HTMLElement} */
export const empty = (heading, advice) => div("card empty", h("h2", {}, heading), muted(advice));

/** @type {(columns: string[], rows: Content[][]) => HTMLElement} */
export function table(columns, rows) {
  const head = h(
    "thead",
    {},
    h(
      "tr",
      {},
      columns.map((name) => h("th", {}, name)),
    ),
  );
  const body = rows.map((cells) =>
    h(
      "tr",
      {},
      cells.map((cell, index) => h("td", { "data-label": columns[index] }, cell)),
    ),
  );
  return h("table", {}, head, h("tbody", {}, body));
}

/** @type {(name: string, link: string, symbol?: Parameters<typeof icon>[0]) => HTMLElement} */
export const entry = (name, link, symbol) =>
  h("a", { href: link, class: "entry" }, symbol && icon(symbol), name);

/**
 * A table with a filter. It renders a page of rows at a time, so its length hardly matters.
 * @type {(names: string[], columns: string[], row: (name: string) => Content[], extra?: Content) => HTMLElement}
 */
export function filtered(names, columns, row, extra) {
  const filter = input({
    type: "search",
    placeholder: "Filter (press /)",
    "aria-label": "Filter",
    oninput: () => show(PAGE_ROWS),
  });
  const results = div("stack");
  /** @type {(limit: number) => void} */
  function show(limit) {
    const words = filter.value.toLowerCase().split(" ");
    const matches = names.filter((name) => words.every((word) => name.toLowerCase().includes(word)));
    const more =
      matches.length > limit &&
      div(
        "row",
        button("Show more", () => show(limit * 2)),
        muted(`${limit} of ${matches.length.toLocaleString()}`),
      );
    fill(
      results,
      matches.length
        ? table(columns, matches.slice(0, limit).map(row))
        : empty("No matches", "Try a shorter filter."),
      more,
    );
  }
  show(PAGE_ROWS);
  return div("stack", div("row", filter, extra), results);
}

/** @type {(value: string) => HTMLElement} */
const copyButton = (value) =>
  button(
    "Copy",
    async () => {
      if (!isSecureContext)
        throw new Error("Browsers allow copying only over HTTPS. Select the value instead.");
      await navigator.clipboard.writeText(value);
      toast("Copied");
    },
    "quiet",
  );

/** @type {(value: string) => HTMLElement} */
export const copyable = (value) => div("value", h("code", {}, value), copyButton(value));

/** A value that is not in the document until it is revealed. @type {(value: Json) => HTMLElement} */
export function masked(value) {
  const mask = "••••••••••••";
  const shown = h("code", {}, mask);
  const toggle = button(
    "Reveal",
    () => {
      const reveal = toggle.textContent === "Reveal";
      fill(shown, reveal ? text(value) : mask);
      fill(toggle, reveal ? "Hide" : "Reveal");
    },
    "quiet",
  );
  return div("value", shown, toggle, copyButton(text(value)));
}

/** @type {(pairs: [string, Content][]) => HTMLElement} */
export const properties = (pairs) =>
  h(
    "dl",
    {},
    pairs.map(([name, value]) => div("", h("dt", {}, name), h("dd", {}, value))),
  );

/** @type {(data: Json) => HTMLElement} */
export const secretFields = (data) =>
  properties(Object.entries(data).map(([name, value]) => [name, masked(value)]));

/** Whether a field's name suggests a secret. @type {(name: string) => boolean} */
export const isSensitive = (name) =>
  /(pass|password|secret|secret_id|secret_key|private_key(_data)?|tls_key|token|jwt|credentials|pem_bundle)$/.test(
    name,
  );

/** Fields of a response that are shown even when all others are masked. */
const PUBLIC = /(^username|name|accessor|ciphertext|signature|serial_number|_type|policies|_time)$/;

/** The fields that have a value. @type {(data: Json, isSecret?: (name: string) => boolean) => HTMLElement} */
export function details(data, isSecret = isSensitive) {
  /** @type {(name: string, value: Json) => Content} */
  function show(name, value) {
    if (typeof value === "boolean") return value ? "Yes" : "No";
    if (typeof value === "number" && /(ttl|period|duration)$/.test(name)) return duration(value);
    if (typeof value === "number")
      return value > 1e9 && /(time|expiration|not_before)$/.test(name) ? time(value * 1000) : value;
    if (isSecret(name)) return masked(value);
    if (/^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(text(value))) return time(value);
    if (name === "aliases")
      return value.map((/** @type {Json} */ alias) => div("row", alias.name, badge(alias.mount_path)));
    const isNames = Array.isArray(value) && value.every((item) => typeof item === "string");
    const plain = isNames ? value.join("\n") : text(value);
    return plain.length > 20 ? copyable(plain) : h("code", {}, plain);
  }
  const present = Object.entries(data ?? {}).filter(([, value]) => !isEmpty(value));
  return properties(present.map(([name, value]) => [title(name), show(name, value)]));
}

/** The response to an operation. Any field may be a credential. @type {(response: Json) => HTMLElement} */
export function outcome(response) {
  const data = response.auth ?? ("request_id" in response || response.data ? response.data : response);
  const lease =
    response.lease_id &&
    h("a", { href: href("leases", response.lease_id) }, `Leased for ${duration(response.lease_duration)}`);
  return h(
    "section",
    { class: "stack", "aria-label": "Result" },
    notice("good", "Done. ", lease),
    response.warnings?.map((/** @type {string} */ warning) => notice("warning", warning)),
    !isEmpty(data) && details(data, (name) => !PUBLIC.test(name)),
  );
}
