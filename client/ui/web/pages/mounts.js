// The lists of secrets engines and auth methods, and the choice of a page for a mount.

import { grantedPaths, mapRequests, mounts, read } from "../lib/api.js";
import { linkButton } from "../lib/controls.js";
import { h } from "../lib/dom.js";
import { POLICIES } from "../lib/names.js";
import { requires } from "../lib/permissions.js";
import { href } from "../lib/route.js";
import { trimSlashes } from "../lib/text.js";
import { badge, empty, entry, filtered, header, table } from "../lib/views.js";
import { PKI } from "./certificates.js";
import { chooser } from "./chooser.js";
import { DATABASE } from "./database.js";
import { engine } from "./engine.js";
import { KvStore, isKv } from "./kv-store.js";
import { kv } from "./kv.js";
import { APPLICATION_LOGINS } from "./logins.js";
import { roleDesign } from "./roles.js";
import { TRANSIT } from "./transit.js";

/** @import {Route} from "../lib/route.js" */
/** @import {Design} from "./engine.js" */
/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

/** @typedef {typeof SECRETS} Section */

const SECRETS = { page: "secrets", heading: "Secrets", noun: "engine", kind: "secret", table: "sys/mounts/" };
const AUTH = {
  page: "auth",
  heading: "Users and logins",
  noun: "auth method",
  kind: "auth",
  table: "sys/auth/",
};

/** @type {Record<string, Design>} */
const ENGINE_DESIGNS = { pki: PKI, database: DATABASE, transit: TRANSIT };

/** @type {Page} */
export async function secrets(route) {
  if (!route.path) return overview(SECRETS, route);
  const mount = await read(`sys/internal/ui/mounts/${route.path}`);
  if (isKv(mount) && !route.query.tab) return kv(new KvStore(mount.path, mount), route);
  return engine(
    route,
    { base: mount.path, heading: mount.path, parent: SECRETS.heading, entry: SECRETS.table + mount.path },
    ENGINE_DESIGNS[mount.type],
  );
}

/** @type {Page} */
export async function auth(route) {
  if (!route.path) return overview(AUTH, route);
  const path = `${trimSlashes(route.path)}/`;
  const type = (await mounts()).auth[path]?.type;
  const hasPresets = Object.values(APPLICATION_LOGINS).some((login) => login.type === type);
  return engine(
    route,
    { base: `auth/${path}`, heading: path, parent: AUTH.heading, entry: AUTH.table + path },
    hasPresets ? roleDesign(type) : {},
  );
}

/** The secrets and folders that the token's policies name. @type {() => Promise<HTMLElement | false>} */
export async function grantedSecrets() {
  const [{ secret }, granted] = await Promise.all([mounts(), grantedPaths()]);
  const stores = Object.entries(secret)
    .filter(([, mount]) => isKv(mount))
    .map(([base, mount]) => new KvStore(base, mount));
  const paths = (
    await mapRequests(stores, async (store) => (await store.named(granted)).map((name) => store.base + name))
  )
    .flat()
    .sort();
  return (
    paths.length > 0 &&
    table(
      ["Granted to you"],
      paths.map((path) => [entry(path, href("secrets", path), path.endsWith("/") ? "folder" : "key")]),
    )
  );
}

/** @type {(section: Section, route: Route) => Promise<Content>} */
async function overview(section, { query }) {
  if (query.view === "new") return chooser(section, query.type);
  const all = (await mounts())[section.kind];
  const paths = Object.keys(all).filter((path) => !/(system|identity)$/.test(all[path].type));
  const shortcuts = section === SECRETS && (await grantedSecrets());
  return [
    header(
      section.heading,
      [],
      section === AUTH && requires("write", `${POLICIES}/*`, linkButton("Give access", href("grant"))),
      requires(
        section === AUTH ? "sudo" : "update",
        `${section.table}*`,
        linkButton(`Enable ${section.noun}`, href(section.page, "", { view: "new" }), "primary"),
      ),
    ),
    shortcuts && [shortcuts, h("h2", {}, "Engines")],
    paths.length
      ? filtered(paths, ["Path", "Type", "Description"], (path) => [
          entry(path, href(section.page, path), "folder"),
          badge(all[path].type),
          all[path].description,
        ])
      : empty("Nothing to show", `Your token has access to no ${section.noun} in this namespace.`),
  ];
}
