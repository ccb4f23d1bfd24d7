// The names of the objects that fields refer to.

import { grantedPaths, ignore, list, mapRequests, mounts, perPage, read } from "./api.js";
import { href } from "./route.js";
import { parseCertificate } from "./x509.js";

/** @import {Json} from "./text.js" */
/** Names by stored value, such as an ID. Undefined if the token cannot list them. @typedef {Map<string, string> | undefined} Names */

export const POLICIES = "sys/policies/acl";
export const ENTITIES = "identity/entity/id";
export const GROUPS = "identity/group/id";

/** An entity's name, or its login names if that name is generated. @type {(name: string, aliases?: string[]) => string} */
export const personName = (name, aliases = []) => (name.startsWith("entity_") && aliases.join(" / ")) || name;

/** The name of an AppRole's alias is the role ID. @type {(alias?: Json) => string | undefined} */
const loginName = (alias) => (alias?.mount_type === "approle" && alias.metadata?.role_name) || alias?.name;

/** Adds the metadata that the list of entities omits from AppRole aliases. @type {(entities: Json[]) => Promise<void>} */
async function addRoleNames(entities) {
  const aliases = entities.flatMap((one) => one.aliases ?? []).filter((one) => one.mount_type === "approle");
  if (!aliases.length) return;
  const listed = await list("identity/entity-alias/id").catch(ignore(403));
  for (const alias of aliases) alias.metadata = listed?.key_info?.[alias.id]?.metadata;
}

/** The name in an object or in its `key_info`. @type {(object?: Json) => string} */
export const nameOf = (object) =>
  personName(
    loginName(object) || object?.issuer_name || object?.key_name || "",
    object?.aliases?.map((/** @type {Json} */ alias) => loginName(alias)),
  );

/** The objects that the API lists at `path`, with unique names. @type {(path: string) => Promise<Names>} */
export const namesAt = (path) =>
  perPage(`names of ${path}`, async () => {
    if (path === "sys/auth")
      return new Map(Object.entries((await mounts()).auth).map(([name, mount]) => [mount.accessor, name]));
    const listed = await list(path).catch(ignore(400, 403, 405));
    if (!listed) return undefined;
    if (path === ENTITIES) await addRoleNames(Object.values(listed.key_info ?? {}));
    const isIssuers = listed.key_info?.[listed.keys[0]]?.serial_number;
    const pairs = await mapRequests(listed.keys, async (key) => [
      key,
      nameOf(listed.key_info?.[key]) || (isIssuers ? await issuerName(path, key) : key),
    ]);
    const uses = new Map();
    for (const [, name] of pairs) uses.set(name, (uses.get(name) ?? 0) + 1);
    return new Map(
      pairs.map(([key, name]) => [key, uses.get(name) > 1 ? `${name} (${key.slice(0, 8)})` : name]),
    );
  });

/** An X.509 issuer without a name goes by its subject. @type {(path: string, id: string) => Promise<string>} */
const issuerName = async (path, id) =>
  parseCertificate((await read(`${path.slice(0, -1)}/${id}/json`)).certificate).subject;

/** The names at `path`, or those that the token's policies name after `prefix`. @type {(path: string, prefix: string) => Promise<Names>} */
export async function usableNames(path, prefix) {
  const listed = await namesAt(path);
  if (listed) return listed;
  const names = (await grantedPaths())
    .filter((rule) => rule.startsWith(prefix))
    .map((rule) => rule.slice(prefix.length).split("/")[0]);
  return names.length && !/[*+]/.test(`${names}`) ? new Map(names.map((name) => [name, name])) : undefined;
}

/** The page of an object that is listed at `path`. @type {(path: string, item: string) => string | undefined} */
export const pageOf = (path, item) =>
  ({
    [POLICIES]: href("policies", item),
    [ENTITIES]: href("identity", "", { tab: "Entities", item }),
    [GROUPS]: href("identity", "", { tab: "Groups", item }),
  })[path];
