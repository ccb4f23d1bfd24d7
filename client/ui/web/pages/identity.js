// Entities, groups and their aliases, by name.

import { notice } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { ENTITIES, GROUPS, POLICIES } from "../lib/names.js";
import { href } from "../lib/route.js";
import { references } from "../lib/schema-view.js";
import { badge, details, entry } from "../lib/views.js";
import { subjectReview } from "./access.js";
import { engine } from "./engine.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

/** @type {Page} */
export const identity = async (route) => [
  route.query.tab === "MFA" &&
    notice(
      "info",
      "To enroll people and require a code, use ",
      h("a", { href: href("people", "", { view: "mfa" }) }, "Second factor"),
      ".",
    ),
  div("contents", await objects(route)),
];

/** @type {Page} */
const objects = (route) =>
  engine(
    route,
    { base: "identity/", heading: "Entities and groups" },
    {
      lists: {
        "entity/id": "Entities",
        "group/id": "Groups",
        "entity-alias/id": "Aliases",
        "group-alias/id": "Group aliases",
        "mfa/login-enforcement": "MFA",
        "oidc/client": "OIDC clients",
        "oidc/provider": "OIDC providers",
      },
      records: {
        "entity/id": entity,
        "group/id": group,
        "entity-alias/id": (data) => alias(ENTITIES, data),
        "group-alias/id": (data) => alias(GROUPS, data),
      },
    },
  );

/** @type {(tab: string, aliases: Json[]) => HTMLElement | undefined} */
const logins = (tab, aliases) =>
  aliases[0]?.id &&
  div(
    "stack tight",
    aliases.map(({ id, name, mount_path }) =>
      div("row", entry(name, href("identity", "", { tab, item: id })), badge(mount_path)),
    ),
  );

/** @type {(data: Json) => Promise<Content>} */
const entity = async (data) => [
  details({
    logins: logins("Aliases", data.aliases ?? []),
    policies: await references(POLICIES, data.policies),
    groups: await references(GROUPS, data.group_ids),
    disabled: data.disabled,
    metadata: data.metadata,
    created: data.creation_time,
    id: data.id,
  }),
  subjectReview("entity", data.id),
];

/** @type {(data: Json) => Promise<Content>} */
const group = async (data) => [
  details({
    members: await references(ENTITIES, data.member_entity_ids),
    member_groups: await references(GROUPS, data.member_group_ids),
    member_of: await references(GROUPS, data.parent_group_ids),
    policies: await references(POLICIES, data.policies),
    external_group: logins("Group aliases", [data.alias]),
    type: data.type,
    metadata: data.metadata,
    id: data.id,
  }),
  subjectReview("group", data.id),
];

/** @type {(owners: string, data: Json) => Promise<Content>} */
const alias = async (owners, { canonical_id, mount_path, metadata, custom_metadata, id }) =>
  details({
    owner: await references(owners, [canonical_id]),
    auth_method: mount_path,
    metadata,
    custom_metadata,
    id,
  });
