// What the token may do. The checks of one page share a request.

import { grantedPaths, lookup } from "./api.js";

const PATHS_PER_REQUEST_MAX = 1000;

/** @type {{paths: string[], response: Promise<Record<string, string[]> | undefined>} | undefined} */
let batch;
/** @type {Set<Promise<unknown>>} */
const pending = new Set();

/**
 * Whether the token has the capability; `write` is `create` or `update`. A path that ends in `/*` stands
 * for any path below it. A token that cannot look its capabilities up is offered everything.
 * @type {(path: string, capability: string) => Promise<boolean>}
 */
export async function can(path, capability) {
  const capabilities = capability === "write" ? ["create", "update"] : [capability];
  const rules = path.endsWith("/*") ? await grantedPaths().catch(() => []) : [];
  const paths = [path, ...rules.flatMap((rule) => below(path.split("/").slice(0, -1), rule.split("/")))];
  const granted = await Promise.all(paths.map(capabilitiesOn));
  return granted.some((names) => !names || ["root", ...capabilities].some((name) => names.includes(name)));
}

/** A path in `folder` that the rule matches. Both are given as segments. @type {(folder: string[], rule: string[]) => string[]} */
const below = (folder, rule) =>
  rule.length > folder.length && folder.every((name, index) => [name, "+"].includes(rule[index]))
    ? [[...folder, ...rule.slice(folder.length)].join("/")]
    : [];

/** @type {(path: string) => Promise<string[] | undefined>} */
async function capabilitiesOn(path) {
  if (!batch || batch.paths.length >= PATHS_PER_REQUEST_MAX) {
    /** @type {string[]} */
    const paths = [];
    const response = new Promise((resolve) => setTimeout(resolve)).then(() => {
      batch = undefined;
      return lookup("sys/capabilities-self", { paths }).catch(() => undefined);
    });
    batch = { paths, response };
  }
  batch.paths.push(path);
  return (await batch.response)?.[path];
}

/** Offers `action` only to a token with the capability. @type {(capability: string, path: string, action: HTMLElement) => HTMLElement} */
export function requires(capability, path, action) {
  action.hidden = true;
  const check = can(path, capability).then((allowed) => {
    action.hidden = !allowed;
    pending.delete(check);
  });
  pending.add(check);
  return action;
}

/** A page waits for this, so that its buttons do not move after it appears. @type {() => Promise<unknown>} */
export const permissionsChecked = () => Promise.all(pending);
