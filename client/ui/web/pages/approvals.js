// Requests that a policy holds until other people approve them.

import { list, lookup, request, write } from "../lib/api.js";
import { button, confirmed, dialog, form, toast } from "../lib/controls.js";
import { personName } from "../lib/names.js";
import { requires } from "../lib/permissions.js";
import { go, href } from "../lib/route.js";
import { badge, copyable, details, empty, entry, header, muted, table } from "../lib/views.js";

/** @import {Json} from "../lib/text.js" */

/** @type {import("../lib/route.js").Page} */
export async function approvals({ path: accessor }) {
  if (accessor) return review(accessor);
  const { keys, key_info } = await list("sys/control-group/pending");
  const rows = keys.map((key) => {
    const { request_path, request_operation, request_entity, approved } = key_info[key];
    return [
      entry(request_path, href("approvals", key)),
      request_operation,
      personName(request_entity.name, request_entity.aliases),
      approved ? badge("approved", "good") : badge("waiting", "warning"),
    ];
  });
  return [
    header("Approvals"),
    rows.length
      ? table(["Path", "Operation", "Requested by", "Status"], rows)
      : empty("Nothing to approve", "Requests that need your group's approval appear here."),
  ];
}

/** @type {(accessor: string) => Promise<import("../lib/dom.js").Content>} */
async function review(accessor) {
  const { request_entity, authorizations, ...held } = await lookup("sys/control-group/request", { accessor });
  const requested_by = personName(request_entity.name, request_entity.aliases);
  const approve = button(
    "Approve",
    async () => {
      if (
        !(await confirmed(
          "Approve",
          `${requested_by} may ${held.request_operation} ${held.request_path} once.`,
        ))
      )
        return;
      await write("sys/control-group/authorize", { accessor });
      toast("Approved");
      go();
    },
    "primary",
  );
  const approved_by = authorizations?.map((/** @type {Json} */ one) =>
    personName(one.entity_name, one.aliases),
  );
  return [
    header(
      held.request_path,
      [["Approvals", href("approvals")]],
      !held.approved && requires("update", "sys/control-group/authorize", approve),
    ),
    details({ requested_by, ...held, approved_by }, ["request_data"]),
  ];
}

/** Resolves to the response of a held request. @type {(wrapped: Json) => Promise<Json>} */
export async function awaitApproval({ token, accessor }) {
  const response = await dialog("This request needs approval", (close) => [
    muted("Send this link to an approver, and keep this page open."),
    copyable(`${location.origin}/ui/${href("approvals", accessor)}`),
    form("Continue", [], async () =>
      close(await request("POST", "sys/wrapping/unwrap", { body: { token }, exact: true })),
    ),
  ]);
  if (!response) throw new Error("The request was not approved.");
  return response;
}
