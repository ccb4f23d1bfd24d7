// What a leaked credential has read and created, and revoking all of it.

import { request } from "../lib/api.js";
import { destructive, notice, withCode } from "../lib/controls.js";
import { div, fill, h } from "../lib/dom.js";
import { OPTIONAL, grid, line } from "../lib/inputs.js";
import { requires } from "../lib/permissions.js";
import { href, namespace } from "../lib/route.js";
import { moreOptions } from "../lib/schema-form.js";
import { count, time, title } from "../lib/text.js";
import { badge, entry, muted, queryForm, table } from "../lib/views.js";
import { coverage } from "./history.js";
import { subjectInput } from "./who-can.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

const REVOKE = "sys/access/leak/revoke";
const KINDS = {
  token: "Token",
  accessor: "Token accessor",
  secret_id: "Secret ID",
  secret_id_accessor: "Secret ID accessor",
  entity: "Entity",
};
/** @type {Record<string, string>} */
const TONES = { active: "bad", irrevocable: "bad", unchanged: "bad", ended: "good" };

/** @type {Page} */
export async function leak({ query }) {
  const subject = await subjectInput("What leaked?", KINDS, query);
  const since = line("Since", { ...OPTIONAL, type: "datetime-local" }, "Leave it empty if you do not know.");
  const role = line(
    "Role of the secret ID",
    { ...OPTIONAL, placeholder: "auth/approle/role/shop" },
    "Limits the search to one role.",
  );
  return queryForm(
    "Show report",
    [grid(subject, since), moreOptions(role), muted("The report changes nothing.")],
    async () => {
      const body = {
        ...subject.value(),
        since: since.value() ? new Date(since.value()).toISOString() : undefined,
        role: role.value() || undefined,
      };
      const [view, options] = [div("stack"), { body, namespace: namespace() }];
      const revoke = destructive(
        "Revoke all",
        "Every active credential in the report is revoked. Whatever uses them stops working.",
        async () => {
          // One request revokes one batch.
          for (let more = true; more;) {
            const response = await request("POST", REVOKE, options);
            fill(view, report(response, revoke));
            more = response.data.remaining > 0 && response.data.revoked > 0;
          }
        },
      );
      fill(
        view,
        report(await request("POST", "sys/access/leak/report", options), requires("sudo", REVOKE, revoke)),
      );
      return view;
    },
    query.id,
  );
}

/** @type {(status: string) => HTMLElement} */
const statusBadge = (status) => badge(status.replace("_", " "), TONES[status] ?? "warning");

/** @type {(heading: string, items: Json[], columns: string[], row: (item: Json) => Content[]) => HTMLElement | false} */
const section = (heading, items, columns, row) =>
  items.length > 0 && div("stack tight", h("h2", {}, heading), table(columns, items.map(row)));

/** @type {(response: Json, revoke: HTMLElement) => Content} */
function report({ data }, revoke) {
  const { remaining, credentials, secrets, secrets_changed, manual, activity } = data;
  return [
    coverage(data),
    remaining
      ? div(
          "inline",
          notice("bad", `${count(remaining, "credential is", "credentials are")} still active.`),
          revoke,
        )
      : notice("info", "Nothing is left to revoke."),
    section("Credentials", credentials, ["Type", "Credential", "Created", "Status"], (one) => [
      div("row", title(one.type), one.leaked && badge("leaked", "bad"), one.orphan && badge("orphan")),
      [one.path, muted(one.id)],
      one.created_time && time(one.created_time),
      [statusBadge(one.status), one.error && muted(one.error)],
    ]),
    section("Secrets to rotate", secrets, ["Secret", "Exposed keys", "Last read", "Value"], (one) => [
      entry(one.path, href("secrets", one.path), "key"),
      one.keys.join(", "),
      time(one.last_time),
      statusBadge(one.status),
    ]),
    secrets_changed > 0 &&
      muted(`${count(secrets_changed, "other secret has", "other secrets have")} changed since the read.`),
    section("To do by hand", manual, ["Path", "Action"], (one) => [one.path, withCode(one.action)]),
    section("Other activity", activity, ["Path", "Action", "Times", "Last"], (one) => [
      one.path,
      badge(one.action),
      one.count,
      time(one.last_time),
    ]),
  ];
}
