// Listing, viewing and editing the named objects of a mount: roles, users, keys and so on.

import { ignore, list, read, remove, write } from "../lib/api.js";
import { destructive, dialog, field, form, input, linkButton, toast, withCode } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { PARAMETER, shape } from "../lib/openapi.js";
import { go } from "../lib/route.js";
import { schemaFields } from "../lib/schema-form.js";
import { badge, card, details, empty, entry, filtered, outcome, table } from "../lib/views.js";
import { revokeButton } from "./certificates.js";
import { tasks } from "./operation.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Collection} from "../lib/openapi.js" */
/** @import {Json} from "../lib/text.js" */
/** @import {Tab} from "./engine.js" */

/** @type {(objects: Collection, tab: Tab, name: string) => string} */
const pathOf = (objects, tab, name) => tab.endpoints.base + objects.item.replace(PARAMETER, () => name);

/** @type {(objects: Collection, tab: Tab) => Promise<Content>} */
export async function collection(objects, tab) {
  const { endpoints, query, link } = tab;
  if (query.view === "edit") return edit(objects, tab);
  if (query.item) return item(objects, tab);
  const { keys, key_info } = await list(endpoints.base + objects.path);
  // Objects that are addressed by an ID or a reference are created by other operations.
  const isNamed = endpoints.find("POST", objects.item) && !/(id|ref)\}$/.test(objects.item);
  const create = isNamed && linkButton("Create", link({ view: "edit" }), "primary");
  if (!keys.length)
    return [
      div("row end slot", create),
      empty(
        "Nothing here yet",
        isNamed ? "Create the first one." : "See All operations for ways to add one.",
      ),
    ];
  return filtered(
    keys,
    ["Name"],
    (key) => {
      const alias = Object.entries(key_info?.[key] ?? {}).find(([name]) => name.endsWith("name"))?.[1];
      return [div("row", entry(key, link({ item: key })), alias && alias !== key && badge(alias))];
    },
    create,
  );
}

/** @type {(objects: Collection, tab: Tab) => Promise<Content>} */
async function item(objects, tab) {
  const { endpoints, link } = tab;
  const name = tab.query.item;
  const path = pathOf(objects, tab, name);
  const data = await read(path);
  const related = endpoints.operations.filter((one) => shape(one.path).startsWith(`${shape(objects.item)}/`));
  return [
    h(
      "header",
      {},
      h("h2", {}, name),
      div(
        "row",
        tasks(endpoints)
          .filter((task) => task.names === objects.path)
          .map(({ label }) => linkButton(label, link({ tab: label, item: name }))),
        data.revocation_time === 0 && objects.path === "certs" && revokeButton(endpoints.base, name),
        endpoints.find("DELETE", objects.item) &&
          destructive("Delete", `${path} is deleted permanently.`, () => remove(path).then(() => go(link()))),
        endpoints.find("POST", objects.item) &&
          linkButton("Edit", link({ item: name, view: "edit" }), "primary"),
      ),
    ),
    details(data),
    related.length > 0 &&
      table(
        ["Operation", "Description"],
        related.map(({ method, path, summary }) => [
          div(
            "row",
            entry(
              path.split("}/")[1],
              link({ tab: "All operations", operation: `${method} ${path}`, item: name }),
            ),
            badge(method),
          ),
          withCode(summary),
        ]),
      ),
  ];
}

/** @type {(objects: Collection, tab: Tab) => Promise<Content>} */
async function edit(objects, tab) {
  const { endpoints, link } = tab;
  const existing = tab.query.item;
  // A transit key is created at its path, and changed at its `config`.
  const suffix = existing && endpoints.find("POST", `${objects.item}/config`) ? "/config" : "";
  const operation = endpoints.find("POST", objects.item + suffix);
  if (!operation) throw new Error("These objects cannot be edited.");
  const patches = Boolean(existing && endpoints.find("PATCH", objects.item));
  const current = existing ? await read(pathOf(objects, tab, existing)) : {};
  const schema = structuredClone(operation.schema);
  if (objects.item.endsWith("{name}")) for (const fixed of ["name", "id"]) delete schema.properties?.[fixed];
  const replaces = operation.summary.startsWith("Create or replace");
  const fields = schemaFields(schema, asWritten(current), replaces);
  const name = input({ required: true, autofocus: true });
  return card(
    h("h2", {}, existing ?? withCode(operation.summary.replace(/\.$/, ""))),
    form(
      "Save",
      [!existing && div("fields", field("Name", name)), fields.element],
      async () => {
        const item = existing ?? name.value.trim();
        const path = pathOf(objects, tab, item);
        if (!existing && (await read(path).catch(ignore(400, 403, 404))))
          throw new Error(`${item} already exists. Choose another name.`);
        const response = await write(path + suffix, fields.value(patches), patches ? "PATCH" : "POST");
        // Some fields, such as a new TOTP key, are returned only once.
        const stored = response.data && (await read(path).catch(() => ({})));
        if (response.warnings?.length || Object.keys(response.data ?? {}).some((key) => !(key in stored)))
          await dialog("Saved", () => outcome(response));
        toast("Saved");
        go(link({ item }));
      },
      { cancel: link({ item: existing }) },
    ),
  );
}

/** Database connections and GCP bindings and labels are read in another form than they are written. @type {(data: Json) => Json} */
function asWritten(data) {
  const bindings = Object.entries(data.bindings ?? {}).map(
    ([name, roles]) => `resource ${JSON.stringify(name)} { roles = ${JSON.stringify(roles)} }`,
  );
  const labels = Object.entries(data.bound_labels ?? {}).map((pair) => pair.join(":"));
  return { ...data.connection_details, ...data, bindings: bindings.join("\n"), bound_labels: labels };
}
