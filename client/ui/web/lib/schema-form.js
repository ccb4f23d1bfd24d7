// Form fields generated from an OpenAPI schema.

import { field, input, select, textarea } from "./controls.js";
import { div, h } from "./dom.js";
import { duration, isEmpty, parseField, text, title } from "./text.js";
import { isSensitive } from "./views.js";

/** @import {Json} from "./text.js" */

/** In a long form these come first, with the required fields. The others are folded away. */
const COMMON =
  `type common_name alt_names allowed_domains allow_subdomains plaintext ciphertext input signature csr
  public_key serial_number plugin_name connection_url url username password allowed_roles db_name creation_statements
  display_name token_policies policies token_ttl ttl default_ttl max_ttl description default_lease_ttl
  max_lease_ttl credential_type role_arns policy_arns policy_document access_key secret_key region azure_roles
  bound_iam_principal_arn bound_service_account_names bound_service_account_namespaces organization binddn bindpass
  userdn groupdn certificate role_type user_claim bound_audiences allowed_redirect_uris`.split(/\s+/);
const SHORT_FORM_FIELDS_MAX = 6;

/**
 * Sent only when changed. Repeating them would keep the previous GitHub organization, or bind an
 * AWS role to a principal that has been recreated.
 */
const NEVER_REPEATED = ["organization_id", "bound_iam_principal_arn"];

/**
 * `value` returns the changed fields. Some endpoints replace the whole object, so unless
 * `changedOnly` is set, it also repeats the `current` values. It omits zeros, which usually mean
 * "not set", unless the endpoint `replaces` an omitted one with its default.
 * @type {(schema: Json, current?: Json, replaces?: boolean) => {element: HTMLElement, value: (changedOnly?: boolean) => Json}}
 */
export function schemaFields(schema, current = {}, replaces = false) {
  const properties = schema.properties ?? {};
  const required = new Set(schema.required);
  // `policies` beside `token_policies` is its deprecated alias.
  const names = Object.keys(properties).filter((name) => !properties[`token_${name}`] || name === "type");
  const first = [...required, ...COMMON].filter(
    (name) => names.includes(name) && !/^Ignored/.test(properties[name].description),
  );
  const fields = [...new Set([...first, ...names])].map((name) =>
    generate(name, properties[name], current[name]),
  );
  const folds = fields.length > SHORT_FORM_FIELDS_MAX && first.length > 0;
  const shown = folds ? new Set(first).size : fields.length;
  const elements = fields.map(({ element }) => element);
  const other = textarea();
  if (schema.additionalProperties)
    elements.push(field("Other fields", other, "A JSON object with fields that are not listed here."));
  const more =
    elements.length > shown &&
    h("details", {}, h("summary", {}, "More options"), div("fields", elements.slice(shown)));
  return {
    element: div("stack slot", shown > 0 && div("fields", elements.slice(0, shown)), more),
    value(changedOnly = false) {
      const pairs = fields.flatMap(({ name, changed, value }) => {
        if (changed()) return [[name, value()]];
        if (changedOnly || NEVER_REPEATED.includes(name)) return [];
        return isEmpty(current[name]) || (current[name] === 0 && !replaces) ? [] : [[name, current[name]]];
      });
      return { ...Object.fromEntries(pairs), ...parseField("Other fields", other.value || "{}") };
    },
  };
}

/** @type {(name: string, schema: Json, current: Json) => {name: string, element: HTMLElement, changed: () => boolean, value: () => Json}} */
function generate(name, schema, current) {
  const { control, hint = "", parse } = editor(name, schema, current);
  const initial = control.value;
  const element = field(title(name), control, `${schema.description ?? ""} ${hint}`.trim());
  return { name, element, changed: () => control.value !== initial, value: () => parse(control.value) };
}

/** @type {(name: string, schema: Json, current: Json) => {control: HTMLElement & {value: string}, hint?: string, parse: (typed: string) => Json}} */
function editor(name, { type, format, items }, current) {
  const value = isEmpty(current) ? "" : text(current);
  if (type === "boolean") {
    const control = select({ ...(!value && { "": "Default" }), true: "Yes", false: "No" }, value);
    return { control, parse: (typed) => typed === "true" };
  }
  if (type === "integer" || type === "number") {
    const attributes =
      format === "seconds"
        ? { value: typeof current === "number" ? duration(current) : value, placeholder: "30m, 12h, 7d" }
        : { value, inputmode: "numeric" };
    return { control: input(attributes), parse: (typed) => (Number.isNaN(+typed) ? typed.trim() : +typed) };
  }
  if (type === "array" && ["string", "integer"].includes(items?.type)) {
    // SQL statements and PEM blocks span lines.
    const blocks = /statements|pem|pubkeys/.test(name) || value.includes("\\n");
    const separator = blocks ? "\n\n" : "\n";
    return {
      control: textarea([current ?? []].flat().join(separator)),
      hint: blocks ? "Separate entries with an empty line." : "One per line.",
      parse: (typed) =>
        typed
          .split(separator)
          .map((item) => item.trim())
          .filter(Boolean),
    };
  }
  if (type === "array" || type === "object") {
    const none = type === "array" ? "[]" : "{}";
    return {
      control: textarea(value, { placeholder: none }),
      hint: "JSON.",
      parse: (typed) => parseField(title(name), typed || none),
    };
  }
  return {
    control: textarea(value, { class: isSensitive(name) && "masked" }),
    parse: (typed) => (!type && /^\s*[[{]/.test(typed) ? parseField(title(name), typed) : typed),
  };
}
