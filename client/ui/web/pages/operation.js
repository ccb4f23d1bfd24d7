// A form that runs one operation of a mount and shows its response.

import { grantedPaths, ignore, list, request, write } from "../lib/api.js";
import { confirmed, field, form, input, withCode } from "../lib/controls.js";
import { div, fill } from "../lib/dom.js";
import { PARAMETER } from "../lib/openapi.js";
import { schemaFields } from "../lib/schema-form.js";
import { fromBase64, title, toBase64 } from "../lib/text.js";
import { card, muted, outcome } from "../lib/views.js";

/** @import {Endpoints, Operation} from "../lib/openapi.js" */
/** `names` is the list that the path's parameter is from. @typedef {{label: string, names: string, operation: Operation}} Task */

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

/** @type {(endpoints: Endpoints) => Task[]} */
export function tasks(endpoints) {
  const found = TASKS.flatMap(([label, path, names]) => {
    const operation = endpoints.find("GET", path) ?? endpoints.find("POST", path);
    return operation && endpoints.find("LIST", names) ? [{ label, names, operation }] : [];
  });
  return found.filter((task) => task === found.find(({ label }) => label === task.label));
}

/** @type {(endpoints: Endpoints, operation: Operation, item?: string, task?: Task) => Promise<import("../lib/dom.js").Content>} */
export async function operationForm({ base }, { method, path, summary, schema }, item, task) {
  const names = task && (await choices(base, task));
  const parameters = new Map(
    [...path.matchAll(PARAMETER)].map(([, name], index) => [
      name,
      input({ required: true, value: index ? "" : (item ?? (names?.length === 1 ? names[0] : "")) }),
    ]),
  );
  const properties = Object.fromEntries(
    Object.entries(schema.properties ?? {}).filter(([name]) => !parameters.has(name)),
  );
  const encoded = ENCODED.filter((name) => task && properties[name]);
  for (const name of encoded)
    properties[name] = { type: "string", description: "Text. For base64 input, use All operations." };
  // Encrypting can create a key of this type, which is not what the task is for.
  if (encoded.length) delete properties.type;
  const fields = schemaFields({ ...schema, properties });
  const result = div("slot");
  const hint = names?.length === 0 ? `None found. Create one under ${title(task?.names ?? "")}.` : undefined;
  const inputs = [...parameters].map(([name, control]) =>
    field(title(task?.names.replace(/s$/, "") ?? name), control, hint, names),
  );
  const run = form(task?.label ?? "Run", [div("fields slot", inputs), fields.element], async () => {
    const target = base + path.replace(PARAMETER, (_, name) => parameters.get(name)?.value.trim() ?? "");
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
    fill(result, outcome(response));
    result.scrollIntoView({ block: "nearest" });
  });
  return [card(muted(withCode(summary)), run), result];
}

/** The task's roles or keys: all of them, or those that the token's policies name. @type {(base: string, task: Task) => Promise<string[]>} */
async function choices(base, { names, operation }) {
  const listed = await list(base + names).catch(ignore(403));
  if (listed) return listed.keys;
  const prefix = base + operation.path.split("{")[0];
  return (await grantedPaths())
    .filter((path) => path.startsWith(prefix) && !/[*+]/.test(path))
    .map((path) => path.slice(prefix.length).split("/")[0]);
}
