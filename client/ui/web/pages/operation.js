// A form that runs one operation of a mount and shows its response.

import { request, write } from "../lib/api.js";
import { confirmed, form, linkButton, withCode } from "../lib/controls.js";
import { div, fill } from "../lib/dom.js";
import { dropdown, grid, pickOne } from "../lib/inputs.js";
import { namesAt, usableNames } from "../lib/names.js";
import { PARAMETER, hints } from "../lib/openapi.js";
import { can } from "../lib/permissions.js";
import { schemaFields } from "../lib/schema-form.js";
import { outcome } from "../lib/schema-view.js";
import { fromBase64, title, toBase64 } from "../lib/text.js";
import { card, empty, muted } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Tab} from "./engine.js" */
/** @import {Endpoints, Operation} from "../lib/openapi.js" */
/** `names` is the list that the path's parameter is from. @typedef {{label: string, names: string, operation: Operation}} Everyday */

/** Everyday operations get a tab in any engine that has them: label, path and list. */
const TASKS = [
  ["Get credentials", "creds/*", "roles"],
  ["Get credentials", "creds/*", "role"],
  ["Get static credentials", "static-creds/*", "static-roles"],
  ["Get static credentials", "static-cred/*", "static-role"],
  ["Get token", "roleset/*/token", "rolesets"],
  ["Get key", "roleset/*/key", "rolesets"],
  ["Get code", "code/*", "keys"],
  ["Issue", "issue/*", "roles"],
  ["Encrypt", "encrypt/*", "keys"],
  ["Decrypt", "decrypt/*", "keys"],
  ["Sign", "sign/*", "roles"],
  ["Sign", "sign/*", "keys"],
  ["Verify", "verify/*", "keys"],
];

/** In a task, the user types these as text, and the API takes them in base64. */
const ENCODED = ["plaintext", "input"];

/** @type {(endpoints: Endpoints) => Everyday[]} */
export function tasks(endpoints) {
  const found = TASKS.flatMap(([label, path, names]) => {
    const operation = endpoints.find("GET", path) ?? endpoints.find("POST", path);
    return operation && endpoints.find("LIST", names) ? [{ label, names, operation }] : [];
  });
  return found.filter((task) => task === found.find(({ label }) => label === task.label));
}

/** Starts with creating a role or key if there is none. @type {(task: Everyday, tab: Tab, listLabel?: string) => Promise<Content>} */
export async function taskForm(task, tab, listLabel = "") {
  const { design, endpoints, query, link } = tab;
  const path = endpoints.base + task.names;
  if ((await namesAt(path))?.size !== 0) return operationForm(endpoints, task.operation, query.item, task);
  const [noun, creates] = [listLabel.toLowerCase().replace(/s$/, ""), await can(`${path}/*`, "write")];
  return (
    (creates && design.create?.[task.names]?.(tab)) ||
    empty(
      `No ${noun} yet`,
      `This needs a ${noun}.`,
      creates && linkButton(`Create a ${noun}`, link({ tab: listLabel, view: "new" }), "primary"),
    )
  );
}

/** @type {(endpoints: Endpoints, operation: Operation, item?: string, task?: Everyday) => Promise<import("../lib/dom.js").Content>} */
export async function operationForm({ base }, { method, path, summary, schema, returns }, item, task) {
  const names = task && (await usableNames(base + task.names, base + path.split("{")[0]));
  const { parameter } = hints(schema);
  const parameters = new Map(
    [...path.matchAll(PARAMETER)].map(([, name], index) => {
      const label = title(task?.names.replace(/s$/, "") ?? name);
      return [
        name,
        parameter?.name === name
          ? dropdown(label, parameter.one_of)
          : pickOne(label, names, index ? "" : item),
      ];
    }),
  );
  const properties = Object.fromEntries(
    Object.entries(schema.properties ?? {}).filter(([name]) => !parameters.has(name)),
  );
  const encoded = ENCODED.filter((name) => task && properties[name]);
  for (const name of encoded)
    properties[name] = {
      type: "string",
      description: "Text. For base64 input, use Advanced.",
      "x-conclave-hints": { essential: 0, multiline: true },
    };
  // Encrypting can create a key of this type, which is not what the task is for.
  if (encoded.length) delete properties.type;
  const fields = await schemaFields(base, { ...schema, properties });
  const result = div("slot");
  const run = form(task?.label ?? "Run", [grid(...parameters.values()), fields.element], async () => {
    const target = base + path.replace(PARAMETER, (_, name) => parameters.get(name)?.value() ?? "");
    const body = fields.value();
    const reads = method === "GET" || method === "LIST";
    if (!task && !reads && !(await confirmed("Run", `${method} ${target}\n${summary}`))) return;
    for (const name of encoded) body[name] = toBase64(body[name] ?? "");
    fill(result);
    // A read may issue a credential, so it is not retried.
    const response = await (reads
      ? request(method, target, { query: body, once: true })
      : write(target, body, method));
    if (task && response.data?.plaintext) {
      const plaintext = fromBase64(response.data.plaintext);
      response.data =
        plaintext === undefined ? { plaintext_in_base64: response.data.plaintext } : { plaintext };
    }
    fill(result, outcome(response, returns));
    result.scrollIntoView({ block: "nearest" });
  });
  return [card(muted(withCode(summary)), run), result];
}
