// The HTTP API client. It retries through a failover, and resumes a request after a new sign-in.

import { namespace } from "./route.js";
import { encodePath, parseExact, randomId } from "./text.js";

/** @import {Json} from "./text.js" */
/**
 * @typedef {object} Options
 * @property {Json} [body]
 * @property {Record<string, string>} [query]
 * @property {string} [token] Replaces the session's token; empty for none.
 * @property {string} [namespace] Replaces the selected namespace.
 * @property {string} [wrap] TTL of a wrapping token.
 * @property {string} [idempotencyKey] Makes it safe to retry a write.
 * @property {boolean} [once] Do not retry.
 * @property {boolean} [exact] Keep the digits of numbers.
 */
/** @typedef {{token: string, name: string, namespace: string, issued: boolean}} Session */

const RETRIES_MAX = 6;

export class ApiError extends Error {
  /** @param {number} status 0 without a response. @param {Json} body @param {string} method @param {string} path */
  constructor(status, body, method, path) {
    const fallback =
      status === 404 ? `Nothing was found at ${path}.` : `The server returned status ${status}.`;
    const message = body.errors?.join("\n") || body.error_description || fallback;
    super(message.replace(/^1 error occurred:\s*\* /, "").trim());
    this.status = status;
    this.body = body;
    this.method = method;
    this.path = path;
  }
}

/** @type {(error: unknown, ...statuses: number[]) => boolean} */
export const hasStatus = (error, ...statuses) => error instanceof ApiError && statuses.includes(error.status);

/** A `catch` handler that ignores these statuses. @type {(...statuses: number[]) => (error: unknown) => undefined} */
export const ignore =
  (...statuses) =>
  (error) => {
    if (!hasStatus(error, ...statuses)) throw error;
  };

/** The sign-in of this tab. */
export const session = {
  /** @type {() => Session | null} */
  get: () => JSON.parse(sessionStorage.getItem("session") ?? "null"),
  /** @type {(value: Session | null) => void} */
  set(value) {
    sessionStorage.setItem("session", JSON.stringify(value));
    dispatchEvent(new Event("session"));
  },
};

/**
 * The dialogs that a request may need.
 * @type {{signIn?: () => Promise<unknown>, approval?: (wrapped: Json) => Promise<Json>}}
 */
export const prompts = {};

/** Returns a successful response. @type {(method: string, path: string, options?: Options) => Promise<Response>} */
export async function send(method, path, options = {}) {
  // The browser would resolve them, and so address another endpoint.
  if (/(^|\/)\.\.?(\/|$)/.test(path)) throw new Error('A path cannot contain "." or ".." segments.');
  const fixed = { namespace: namespace(), ...options };
  const repeatable = !options.once && (["GET", "LIST", "SCAN"].includes(method) || options.idempotencyKey);
  for (let attempt = 0; ; attempt++) {
    const response = await fetch(build(method, path, fixed)).catch(() => undefined);
    if (response?.ok) return response;
    const status = response?.status ?? 0;
    const body = (await response?.json().catch(() => ({}))) ?? {
      errors: ["The node cannot be reached. Keep this page open and try again."],
    };
    const expired = status === 403 && options.token === undefined && !(await isValid(session.get()));
    if (expired && (await prompts.signIn?.())) continue;
    const error = new ApiError(status, body, method, path);
    const temporary = [0, 429, 502, 503, 504].includes(status) && !/sealed/.test(error.message);
    if (!repeatable || !temporary || attempt >= RETRIES_MAX) throw error;
    await new Promise((resolve) => setTimeout(resolve, 200 * 2 ** attempt));
  }
}

/** @type {(method: string, path: string, options: Options) => Request} */
function build(method, path, options) {
  // Some proxies reject the LIST and SCAN methods.
  const lists = method === "LIST" || method === "SCAN";
  const query = new URLSearchParams({ ...options.query, ...(lists && { [method.toLowerCase()]: "true" }) });
  const headers = Object.entries({
    "Content-Type": method === "PATCH" ? "application/merge-patch+json" : "application/json",
    "Idempotency-Key": options.idempotencyKey ?? "",
    "X-Vault-Namespace": options.namespace ?? "",
    "X-Vault-Request": "true",
    "X-Vault-Token": options.token ?? session.get()?.token ?? "",
    "X-Vault-Wrap-TTL": options.wrap ?? "",
  });
  return new Request(`/v1/${encodePath(path)}${query.size ? "?" : ""}${query}`, {
    method: lists ? "GET" : method,
    headers: headers.filter(([, value]) => value),
    body: JSON.stringify(options.body),
    cache: "no-store",
  });
}

/** Every valid token may request help, whatever its policies. @type {(login: Options | null) => Promise<boolean>} */
export async function isValid(login) {
  const help = login && send("GET", "auth/token/lookup-self", { ...login, query: { help: "1" } });
  return Boolean(await help?.catch(ignore(403)));
}

/** Returns the response body. @type {(method: string, path: string, options?: Options) => Promise<Json>} */
export async function request(method, path, options = {}) {
  const response = await send(method, path, options);
  const source = (await response.text()) || "{}";
  if (response.headers.get("Content-Type")?.includes("json") === false) return { data: { content: source } };
  const body = options.exact ? parseExact(source) : JSON.parse(source);
  const isHeld = body.wrap_info && /needs approval/.test(body.warnings);
  return isHeld ? prompts.approval?.(body.wrap_info) : body;
}

/** @type {(path: string, options?: Options) => Promise<Json>} */
export const read = async (path, options) => (await request("GET", path, options)).data;

/** A POST that changes nothing. @type {(path: string, body: Json) => Promise<Json>} */
export const lookup = async (path, body) => (await request("POST", path, { body })).data;

/** A change that is applied once, even if it is retried. @type {(path: string, body?: Json, method?: string) => Promise<Json>} */
export const write = (path, body, method = "POST") =>
  request(method, path, { body, idempotencyKey: randomId() });

/** @type {(path: string) => Promise<Json>} */
export const remove = (path) => write(path, undefined, "DELETE");

/** @type {(path: string, method?: string) => Promise<{keys: string[], key_info?: Json}>} */
export async function list(path, method = "LIST") {
  let response = await request(method, path).catch(ignore(404));
  const all = { ...response?.data, keys: response?.data?.keys ?? [] };
  while (/more names follow/.test(response?.warnings)) {
    response = await request(method, path, { query: { after: all.keys.at(-1) } }).catch(ignore(404));
    all.keys = all.keys.concat(response?.data?.keys ?? []);
    if (all.key_info) Object.assign(all.key_info, response?.data?.key_info);
  }
  return all;
}

/**
 * Returns a test of the token's capabilities on `paths`. If it may not look them up, all tests pass.
 * @type {(...paths: string[]) => Promise<(path: string, capability: string) => boolean>}
 */
export async function permissions(...paths) {
  const granted = await lookup("sys/capabilities-self", { paths }).catch(() => undefined);
  return (path, capability) =>
    !granted?.[path] || ["root", capability].some((name) => granted[path].includes(name));
}

/** The paths that the token's policies name; a prefix ends in `*`. @type {() => Promise<string[]>} */
export async function grantedPaths() {
  const acl = await read("sys/internal/ui/resultant-acl").catch(ignore(403));
  /** @type {(rules?: Record<string, Json>) => string[]} */
  const allowed = (rules = {}) =>
    Object.keys(rules).filter((path) => !rules[path].capabilities.includes("deny"));
  const prefixes = acl?.root ? [""] : allowed(acl?.glob_paths);
  return [...allowed(acl?.exact_paths), ...prefixes.map((prefix) => `${prefix}*`)];
}
