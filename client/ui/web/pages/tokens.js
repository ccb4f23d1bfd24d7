// Tokens, addressed by their accessors.

import { ignore, list, lookup, read, request, session, write } from "../lib/api.js";
import { consequenceNotices, consequencesOf } from "../lib/consequences.js";
import { button, destructive, linkButton, notice } from "../lib/controls.js";
import { div, fill, h } from "../lib/dom.js";
import { ENTITIES, POLICIES } from "../lib/names.js";
import { Endpoints } from "../lib/openapi.js";
import { requires } from "../lib/permissions.js";
import { go, href } from "../lib/route.js";
import { schemaFields } from "../lib/schema-form.js";
import { references } from "../lib/schema-view.js";
import { time } from "../lib/text.js";
import { details, entry, filtered, header, muted, queryForm, warnings } from "../lib/views.js";
import { subjectReview } from "./access.js";
import { ownAccount } from "./account.js";
import { NO_ADMINISTRATOR } from "./person.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

/** @type {import("../lib/route.js").Page} */
export async function tokens({ path: accessor, query }) {
  if (query.view === "new") return create();
  if (accessor) return show(accessor);
  const home = { namespace: session.get()?.namespace };
  const [self, all] = await Promise.all([
    read("auth/token/lookup-self", home),
    list("auth/token/accessors").catch(ignore(403)),
  ]);
  /** @type {Record<string, HTMLElement[]>} */
  const rows = {};
  return [
    header(
      "Tokens",
      [],
      self.renewable &&
        button("Renew my token", () => request("POST", "auth/token/renew-self", home).then(() => go())),
      requires(
        "update",
        "auth/token/create",
        linkButton("Create token", href("tokens", "", { view: "new" }), "primary"),
      ),
    ),
    h("h2", {}, "Your token"),
    details(
      {
        token: self.id,
        policies: self.policies,
        identity_policies: self.identity_policies,
        expires: self.expire_time ?? "Never",
      },
      ["token"],
    ),
    h("h2", {}, "All tokens"),
    all
      ? filtered(all.keys, ["Accessor", "Name", "Policies", "Expires"], (one) => (rows[one] ??= row(one)))
      : muted("Listing tokens needs list and sudo on auth/token/accessors."),
  ];
}

/** @type {(accessor: string) => Promise<Content>} */
async function show(accessor) {
  const token = await lookup("auth/token/lookup-accessor", { accessor });
  return [
    header(
      tokenName(token),
      [["Tokens", href("tokens")]],
      token.renewable &&
        requires(
          "update",
          "auth/token/renew-accessor",
          button("Renew", () => write("auth/token/renew-accessor", { accessor }).then(() => go())),
        ),
      requires(
        "update",
        "auth/token/revoke-accessor",
        destructive(
          "Revoke",
          "The token is revoked, with its child tokens and leases.",
          () => write("auth/token/revoke-accessor", { accessor }).then(() => go(href("tokens"))),
          () => lastAdministrator(accessor),
        ),
      ),
    ),
    consequenceNotices(await consequencesOf("write", "auth/token/lookup-accessor", { accessor })),
    details({
      ...token,
      policies: await references(POLICIES, token.policies),
      entity_id: undefined,
      entity: token.entity_id && (await references(ENTITIES, [token.entity_id])),
    }),
    subjectReview("accessor", accessor),
  ];
}

/** @type {(accessor: string) => Promise<Content>} */
async function lastAdministrator(accessor) {
  const self = await read("auth/token/lookup-self", { namespace: session.get()?.namespace }).catch(
    ignore(403),
  );
  return (
    self?.accessor === accessor &&
    (await ownAccount({ last_administrator: "true" })).last_administrator &&
    notice("bad", NO_ADMINISTRATOR)
  );
}

/** @type {() => Promise<Content>} */
async function create() {
  const [{ schema }] = (await Endpoints.load("auth/token/create")).operations;
  const fields = await schemaFields("auth/token/", schema);
  return [
    header("Create token", [["Tokens", href("tokens")]]),
    muted(
      "By default, a token that you create is revoked when your own session ends. For an application, ",
      h("a", { href: href("grant") }, "give it its own login"),
      ".",
    ),
    queryForm("Create", fields.element, async () => {
      const consequences = await consequencesOf("write", "auth/token/create", fields.value());
      const expires = consequences.find(({ kind }) => kind === "ends_with_parent")?.names[0];
      const response = await write("auth/token/create", fields.value());
      const { client_token: token, accessor, policies, lease_duration: ttl } = response.auth;
      return [
        warnings(response),
        consequenceNotices(consequences.filter(({ kind }) => kind !== "unknown_policies")),
        details({ token, accessor, policies, ...(expires ? { expires } : { ttl }) }, ["token"]),
      ];
    }),
  ];
}

/** The cells are filled when the lookup returns. @type {(accessor: string) => HTMLElement[]} */
function row(accessor) {
  const cells = [div(""), div(""), div("")];
  /** @type {(token: Json) => string[]} */
  const columns = (token) => [
    tokenName(token),
    token.policies.join(", "),
    token.expire_time ? time(token.expire_time) : "Never",
  ];
  lookup("auth/token/lookup-accessor", { accessor })
    .then(columns, () => ["Unavailable"])
    .then((values) => values.forEach((value, index) => fill(cells[index], value)));
  return [entry(accessor, href("tokens", accessor)), ...cells];
}

/** All tokens of an AppRole mount have the same display name. @type {(token: Json) => string} */
const tokenName = ({ display_name, meta }) =>
  meta?.role_name ? `${display_name} (${meta.role_name})` : display_name;
