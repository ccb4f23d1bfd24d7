// The lists of secrets engines and auth methods, and the choice of a page for a mount.

import { grantedPaths, mapRequests, mounts, read, write } from "../lib/api.js";
import { button, linkButton, notice } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { POLICIES } from "../lib/names.js";
import { requires } from "../lib/permissions.js";
import { href } from "../lib/route.js";
import { trimSlashes } from "../lib/text.js";
import { badge, empty, entry, filtered, header, saved, table } from "../lib/views.js";
import { PKI } from "./certificates.js";
import { chooser } from "./chooser.js";
import { DATABASE } from "./database.js";
import { engine } from "./engine.js";
import { KvStore, isKv } from "./kv-store.js";
import { kv } from "./kv.js";
import { APPLICATION_LOGINS, loginConfig } from "./logins.js";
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

const CUBBYHOLE = "cubbyhole/";
const CUBBYHOLE_WARNING =
  "Temporary: what you store here is deleted when your session ends. Nobody else can read it.";

/** @type {Record<string, Design>} */
const ENGINE_DESIGNS = { pki: PKI, database: DATABASE, transit: TRANSIT };

/** @type {Page} */
export async function secrets(route) {
  if (!route.path) return overview(SECRETS, route);
  const mount = await read(`sys/internal/ui/mounts/${route.path}`);
  if (isKv(mount) && !route.query.tab)
    return [
      mount.path === CUBBYHOLE && notice("warning", CUBBYHOLE_WARNING),
      div("contents", await kv(new KvStore(mount.path, mount), route)),
    ];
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
  const isUnconnected = type === "oidc" && !(await loginConfig(`auth/${path}`));
  const hasPresets = Object.values(APPLICATION_LOGINS).some((login) => login.type === type);
  const page = await engine(
    route,
    { base: `auth/${path}`, heading: path, parent: AUTH.heading, entry: AUTH.table + path },
    hasPresets ? roleDesign(type) : {},
  );
  const setup = h("a", { href: href("people", "", { view: "sso", at: path }) }, "Connect your provider");
  return [isUnconnected && notice("info", setup, " to finish the setup."), div("contents", page)];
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
    section === SECRETS &&
      !paths.some((path) => path === "secret/" || (path !== CUBBYHOLE && isKv(all[path]))) &&
      firstStore(),
    shortcuts && [shortcuts, h("h2", {}, "Engines")],
    paths.length
      ? filtered(paths, ["Path", "Type", "Description"], (path) => [
          entry(path, href(section.page, path), "folder"),
          badge(all[path].type),
          path === CUBBYHOLE ? CUBBYHOLE_WARNING : all[path].description,
        ])
      : empty("Nothing to show", `Your token has access to no ${section.noun} in this namespace.`),
  ];
}

/** @type {() => HTMLElement} */
function firstStore() {
  const path = "sys/mounts/secret";
  const create = button(
    "Create secret/",
    async () =>
      saved(
        await write(path, { type: "kv", options: { version: "2" } }),
        href("secrets", "secret/"),
        "Created",
      ),
    "primary button",
  );
  return requires(
    "update",
    path,
    empty("No place for secrets yet", "Create one that keeps their history.", create),
  );
}
