// Stored objects and responses, shown as their schemas describe them.

import { notice } from "./controls.js";
import { div, h } from "./dom.js";
import { namesAt, pageOf } from "./names.js";
import { hints, labelOf, referenceOf } from "./openapi.js";
import { href } from "./route.js";
import { duration, isEmpty, title } from "./text.js";
import { badge, properties, shownValue, warnings } from "./views.js";

/** @import {Content} from "./dom.js" */
/** @import {Json} from "./text.js" */

/** Links to objects by name. @type {(path: string, values?: string[] | null) => Promise<HTMLElement>} */
export async function references(path, values) {
  const names = values?.length ? await namesAt(path) : undefined;
  const links = (values ?? []).map((value) => {
    const [name, link] = [names?.get(value) ?? value, pageOf(path, value)];
    if (!link || !names || value === "root") return badge(name);
    return names.has(value)
      ? h("a", { class: "badge info", href: link }, name)
      : badge(`${name} (not found)`, "warning");
  });
  return div("row", links.length ? links : "None");
}

/** A stored object, essential fields first. Text that no schema declares is masked. @type {(base: string, data: Json, fields: Json) => Promise<HTMLElement>} */
export async function record(base, data, fields) {
  /** @type {(name: string) => number} */
  const rank = (name) => hints(fields[name]).essential ?? Infinity;
  /** @type {(name: string) => Promise<[string, Content]>} */
  async function row(name) {
    const [schema, value] = [fields[name], data[name]];
    const [label, reference] = [labelOf(name, schema), referenceOf(base, schema)];
    if (reference) return [label, await references(reference, [value].flat())];
    if (schema?.format === "seconds" && typeof value === "number")
      return [label, value ? duration(value) : "Not set"];
    return [label, shownValue(name, value, !schema || hints(schema).secret)];
  }
  const names = Object.keys(data)
    .filter((name) => !isEmpty(data[name]) && !hints(fields[name]).deprecated)
    .sort((a, b) => rank(a) - rank(b) || 0);
  const rows = await Promise.all(names.map(row));
  const essential = names.filter((name) => rank(name) < Infinity).length;
  const rest = rows.splice(essential > 1 ? essential : rows.length);
  return div(
    "stack",
    properties(rows),
    rest.length > 0 && h("details", {}, h("summary", {}, "All settings"), properties(rest)),
  );
}

/** The response to an operation. Any field may be a credential, unless the schema marks it public. @type {(response: Json, fields?: Json) => HTMLElement} */
export function outcome(response, fields = {}) {
  const data = response.auth ?? ("request_id" in response || response.data ? response.data : response);
  const lease =
    response.lease_id &&
    h("a", { href: href("leases", response.lease_id) }, `Leased for ${duration(response.lease_duration)}`);
  const present = Object.entries(data ?? {}).filter(([, value]) => !isEmpty(value));
  return h(
    "section",
    { class: "stack", "aria-label": "Result" },
    notice("good", "Done. ", lease),
    warnings(response),
    present.length > 0 &&
      properties(
        present.map(([name, value]) => [title(name), shownValue(name, value, !hints(fields[name]).public)]),
      ),
  );
}
