// A mount's endpoints, from the server's OpenAPI document.

import { request } from "./api.js";
import { title } from "./text.js";

/** @import {Json} from "./text.js" */
/**
 * @typedef {object} Operation
 * @property {string} method GET, LIST, POST, PATCH or DELETE.
 * @property {string} path Relative to the mount, with parameters such as `{name}`.
 * @property {string} summary
 * @property {Json} schema Of the body, or of the query.
 * @property {Json} returns The schemas of the response's fields.
 */
/** A list, and the path of its items. @typedef {{path: string, item: string}} Collection */

export const PARAMETER = /\{([^}]+)\}/g;

/** A path with `*` for each parameter. @type {(path: string) => string} */
export const shape = (path) => path.replace(PARAMETER, "*");

/** The server's annotations of a field or a body; see `Hint` in conclave-mount. @type {(schema?: Json) => Json} */
export const hints = (schema) => schema?.["x-conclave-hints"] ?? {};

/** The path that lists the objects that a field names. @type {(base: string, schema?: Json) => string | undefined} */
export const referenceOf = (base, schema) => hints(schema).reference?.replace(/^\.\//, () => base);

/** References are shown by name, so `member_entity_ids` is "Member entities". @type {(name: string, schema?: Json) => string} */
export const labelOf = (name, schema) =>
  title(
    hints(schema).reference
      ? name
          .replace("canonical_id", "owner")
          .replace("db_name", "connection")
          .replace(/y_ids$/, "ies")
          .replace(/_(id|ref|accessor)(?=s?$)/, "")
      : name,
  );

/** @type {(operation: Operation) => string} */
export const capabilityOf = ({ method }) => ({ GET: "read", POST: "write" })[method] ?? method.toLowerCase();

export class Endpoints {
  /** @param {string} base The path of a mount, with its trailing slash. @returns {Promise<Endpoints>} */
  static async load(base) {
    const { openapi } = await request("GET", base, { query: { help: "1" } });
    const operations = Object.entries(openapi.paths).flatMap(([path, item]) =>
      // Logins and protocol endpoints are not for forms.
      (item["x-vault-unauthenticated"] ? ["get"] : ["get", "post", "patch", "delete"])
        .filter((method) => item[method])
        .flatMap((method) =>
          describe(method.toUpperCase(), path.slice(base.length + 1), item[method], openapi),
        ),
    );
    return new Endpoints(base, operations);
  }

  /** @param {string} base @param {Operation[]} operations */
  constructor(base, operations) {
    this.base = base;
    this.operations = operations;
  }

  /** @param {string} method @param {string} path @returns {Operation | undefined} */
  find(method, path) {
    return this.operations.find((one) => one.method === method && shape(one.path) === shape(path));
  }

  /** Lists whose items are at `roles/NAME` or, in the singular, `issuer/NAME`. @returns {Collection[]} */
  collections() {
    const lists = this.operations.filter(({ method, path }) => method === "LIST" && !path.includes("{"));
    const found = lists.flatMap(({ path }) => {
      const item = this.find("GET", `${path}/*`) ?? this.find("GET", path.replace(/s?$/, "/*"));
      return item ? [{ path, item: item.path }] : [];
    });
    return [...new Map(found.map((one) => [one.item, one])).values()];
  }

  /** Single objects that can be read and written. @returns {Operation[]} */
  settings() {
    return this.operations.filter(
      ({ method, path }) =>
        method === "POST" && /(config|^keys$)/.test(path) && !path.includes("{") && this.find("GET", path),
    );
  }
}

/** @type {(method: string, path: string, operation: Json, document: Json) => Operation[]} */
function describe(method, path, operation, document) {
  /** @type {Json[]} */
  const query = operation.parameters ?? [];
  const reference = Object.values(operation.requestBody?.content ?? {})[0]?.schema?.$ref;
  const fields = query
    .filter(({ name }) => name !== "list")
    .map(({ name, description, schema }) => [name, { description, ...schema }]);
  const schema = reference
    ? document.components.schemas[reference.split("/").pop()]
    : { properties: Object.fromEntries(fields) };
  const list = query.find(({ name }) => name === "list");
  const methods = [...(list?.required ? [] : [method]), ...(list ? ["LIST"] : [])];
  const returns = operation.responses[200]?.content?.["application/json"].schema.properties ?? {};
  return methods.map((method) => ({ method, path, summary: operation.summary, schema, returns }));
}
