// Links. The whole route is in the URL's fragment, which browsers do not send to servers.

import { encodePath } from "./text.js";

/** @typedef {{page: string, path: string, query: Record<string, string>}} Route */
/** @typedef {(route: Route) => Promise<import("./dom.js").Content>} Page */

/** Parses `#/PAGE/PATH?QUERY`. @type {() => Route} */
export function currentRoute() {
  const [, page, path, query] = /^#?\/?([^/?]*)\/?([^?]*)(.*)$/.exec(location.hash) ?? [];
  return {
    page: page || "home",
    path: decodeURIComponent(path),
    query: Object.fromEntries(new URLSearchParams(query)),
  };
}

/** The selected namespace; empty for the root. @type {() => string} */
export const namespace = () => new URLSearchParams(location.hash.split("?")[1]).get("ns") ?? "";

/** A link within the namespace. @type {(page: string, path?: string, query?: Record<string, string>) => string} */
export function href(page, path = "", query = {}) {
  const pairs = Object.entries({ ns: namespace(), ...query }).filter(([, value]) => value);
  return `#/${page}/${encodePath(path)}${pairs.length ? "?" : ""}${new URLSearchParams(pairs)}`;
}

/** Opens a link, or reloads the page's data, after a completed action. @type {(link?: string) => void} */
export function go(link = location.hash) {
  if (link !== location.hash) history.pushState(null, "", link);
  dispatchEvent(new Event("render"));
}
