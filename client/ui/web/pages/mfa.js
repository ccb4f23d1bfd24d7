// Who has a second factor, and requiring one for all password logins.

import { Task, ignore, list, mounts, read, remove } from "../lib/api.js";
import { button, confirmed, destructive, notice } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { requires } from "../lib/permissions.js";
import { href } from "../lib/route.js";
import { count } from "../lib/text.js";
import { badge, card, filtered, muted, saved, subheader } from "../lib/views.js";
import { ownAccount } from "./account.js";
import { everyone, peopleHeader, personEntry } from "./people.js";

/** @import {Json} from "../lib/text.js" */

const ENFORCEMENT = "identity/mfa/login-enforcement/everyone";
const METHODS = "identity/mfa/method/totp";
/** Invitations and the account page use this method and this auth mount. */
const [METHOD_NAME, PASSWORDS] = ["authenticator", "userpass/"];

/** @type {import("../lib/route.js").Page} */
export async function mfa() {
  const [users, isRequired] = await Promise.all([passwordUsers(), read(ENFORCEMENT).catch(ignore(404))]);
  const missing = users.filter((one) => !one.second_factor).length;
  const toggle = isRequired
    ? destructive("Make optional", "New people can then sign in with only a password.", async () =>
        saved(await remove(ENFORCEMENT)),
      )
    : button("Require for everyone", requireForEveryone);
  return [
    ...peopleHeader("Second factor"),
    card(
      subheader(
        "A code from an authenticator app",
        isRequired ? badge("Required", "good") : badge("Optional"),
      ),
      muted(
        "People set it up when they accept their invitation, or later on their ",
        h("a", { href: href("account") }, "account page"),
        ". If someone loses their device, reset their sign-in. With single sign-on, require it at your provider.",
      ),
      div("row", requires("write", ENFORCEMENT, toggle)),
    ),
    isRequired &&
      missing > 0 &&
      notice(
        "warning",
        `${count(missing, "person", "people")} cannot sign in until you reset their sign-in.`,
      ),
    users.length > 0 &&
      filtered(
        users,
        ["Name", "Second factor"],
        (one) => [personEntry(one), one.second_factor ? badge("On", "good") : badge("Off", "warning")],
        [],
        ({ name }) => name,
      ),
  ];
}

/** @type {() => Promise<Json[]>} */
const passwordUsers = async () =>
  (await everyone()).filter(
    ({ status, logins }) =>
      status === "active" && logins.some((/** @type {Json} */ { path }) => path === PASSWORDS),
  );

/** @type {() => Promise<void>} */
async function requireForEveryone() {
  const task = new Task();
  const [me, users, { auth }, methods] = await Promise.all([
    ownAccount(),
    passwordUsers(),
    mounts(),
    list(METHODS),
  ]);
  if (!auth[PASSWORDS]) throw new Error("Nobody has a password yet. Invite someone first.");
  if (me.login?.path === PASSWORDS && !me.second_factor)
    throw new Error("You would lock yourself out. First set up a second factor on your account page.");
  const names = users.filter((one) => !one.second_factor).map(({ name }) => name);
  const lockout = `These people have no second factor, and cannot sign in until you reset their sign-in: ${names.join(", ")}.`;
  if (names.length && !(await confirmed("Require anyway", lockout))) return;
  const method =
    methods.keys.find((id) => methods.key_info[id].name === METHOD_NAME) ??
    (await task.write(METHODS, { method_name: METHOD_NAME, issuer: "Conclave" })).method_id;
  await task.write(ENFORCEMENT, {
    mfa_method_ids: [method],
    auth_method_accessors: [auth[PASSWORDS].accessor],
  });
  await saved(task);
}
