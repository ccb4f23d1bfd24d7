// The lists of secrets engines and auth methods, and the choice of a page for a mount.

import { grantedPaths, ignore, permissions, read, write } from "../lib/api.js";
import { button, dialog, field, form, input } from "../lib/controls.js";
import { h } from "../lib/dom.js";
import { go, href } from "../lib/route.js";
import { badge, empty, entry, filtered, header, table } from "../lib/views.js";
import { engine } from "./engine.js";
import { kv } from "./kv.js";
import { KvStore } from "./kv-store.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

const SECRETS = { page: "secrets", heading: "Secrets", noun: "engine", kind: "secret", table: "sys/mounts/" };
const AUTH = {
  page: "auth",
  heading: "Users and logins",
  noun: "auth method",
  kind: "auth",
  table: "sys/auth/",
};

/** @type {(mount: Json) => boolean} */
const isKv = ({ type }) => /(kv|generic|cubbyhole)$/.test(type);

/** @type {Page} */
export async function secrets(route) {
  if (!route.path) return overview(SECRETS);
  const mount = await read(`sys/internal/ui/mounts/${route.path}`);
  if (isKv(mount) && !route.query.tab) return kv(new KvStore(mount.path, mount), route);
  return engine(route, {
    base: mount.path,
    heading: mount.path,
    parent: SECRETS.heading,
    entry: SECRETS.table + mount.path,
  });
}

/** @type {Page} */
export function auth(route) {
  if (!route.path) return overview(AUTH);
  return engine(route, {
    base: `auth/${route.path}`,
    heading: route.path,
    parent: AUTH.heading,
    entry: AUTH.table + route.path,
  });
}

/** @type {Page} */
export const identity = (route) =>
  engine(route, {
    base: "identity/",
    heading: "Entities and groups",
    lists: {
      "entity/name": "Entities",
      "group/name": "Groups",
      "entity-alias/id": "Aliases",
      "mfa/login-enforcement": "MFA",
      "oidc/client": "OIDC clients",
      "oidc/provider": "OIDC providers",
    },
  });

/** @type {(section: typeof SECRETS) => Promise<Content>} */
async function overview(section) {
  const [visible, can, granted] = await Promise.all([
    read("sys/internal/ui/mounts"),
    permissions(`${section.table}new`),
    grantedPaths(),
  ]);
  const mounts = visible[section.kind];
  const paths = Object.keys(mounts).filter((path) => !/(system|identity)$/.test(mounts[path].type));
  const shortcuts = paths
    .filter((path) => isKv(mounts[path]))
    .flatMap((path) => new KvStore(path, mounts[path]).named(granted).map((name) => path + name));
  /** @type {(path: string) => HTMLElement} */
  const link = (path) => entry(path, href(section.page, path), path.endsWith("/") ? "folder" : "key");
  return [
    header(
      section.heading,
      [],
      can(`${section.table}new`, "update") &&
        button(`Enable ${section.noun}`, () => enable(section), "primary"),
    ),
    shortcuts.length > 0 && [
      table(
        ["Granted to you"],
        shortcuts.map((path) => [link(path)]),
      ),
      h("h2", {}, "Engines"),
    ],
    paths.length
      ? filtered(paths, ["Path", "Type", "Description"], (path) => [
          link(path),
          badge(mounts[path].type),
          mounts[path].description,
        ])
      : empty("Nothing to show", `Your token has access to no ${section.noun} in this namespace.`),
  ];
}

/** @type {(section: typeof SECRETS) => Promise<unknown>} */
async function enable(section) {
  const catalog = await read("sys/plugins/catalog").catch(ignore(403, 404));
  const [type, path, description] = [input({ required: true }), input(), input()];
  /** @type {string[] | undefined} */
  const types = catalog?.[section.kind];
  const fields = [
    field("Type", type, types?.join(", "), types),
    field("Path", path, "Defaults to the type."),
    field("Description", description),
  ];
  return dialog(`Enable ${section.noun}`, () =>
    form("Enable", fields, async () => {
      const at = (path.value || type.value).trim().replace(/^\/|\/$/g, "");
      const options = type.value === "kv" ? { version: "2" } : undefined;
      await write(section.table + at, { type: type.value.trim(), description: description.value, options });
      go(href(section.page, `${at}/`));
    }),
  );
}
