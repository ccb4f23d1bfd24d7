// The signed-in person's own password, second factor and access.

import { read, request, session, tlsStatus } from "../lib/api.js";
import { button, dialog, form } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { line } from "../lib/inputs.js";
import { shellQuote, time, trimSlashes } from "../lib/text.js";
import { badge, card, copyable, header, muted, properties, saved, subheader } from "../lib/views.js";
import { codeInput, enrollment, newPassword } from "./credentials.js";
import { loginLabel } from "./people.js";
import { pathTable, roleBadges } from "./person-roles.js";

/** @import {Input} from "../lib/inputs.js" */
/** @import {Json} from "../lib/text.js" */

/** The account is in the namespace of the sign-in. @type {(query?: Record<string, string>) => Promise<Json>} */
export const ownAccount = (query) => read("sys/account", { query, namespace: session.get()?.namespace });

/** @type {(action: string, body: Json) => Promise<Json>} */
const send = (action, body) =>
  request("POST", `sys/account/${action}`, { namespace: session.get()?.namespace, body });

/** @type {import("../lib/route.js").Page} */
export async function account() {
  const [me, tls] = await Promise.all([ownAccount(), tlsStatus()]);
  return [
    header("Your account"),
    properties([
      ["Name", me.name],
      ["Roles", roleBadges(me)],
      ["Signed in with", me.login ? loginLabel(me.login) : "A token"],
      ["Session expires", me.expire_time ? time(me.expire_time) : "Never"],
    ]),
    div(
      "grid slot",
      me.has_password &&
        card(
          subheader("Password"),
          muted("If you forget it, an administrator can reset your sign-in."),
          div(
            "row",
            button("Change password", () => changePassword(me)),
          ),
        ),
      me.has_password && secondFactor(me),
    ),
    terminal(me, tls?.ca_fingerprint),
    h("h2", {}, "Your access"),
    await pathTable(me.paths),
  ];
}

/** @type {() => Input<string>} */
const currentPassword = () =>
  line("Current password", { type: "password", autocomplete: "current-password" });

/** @type {(me: Json) => Promise<unknown>} */
function changePassword(me) {
  const [current, next] = [currentPassword(), newPassword(me.password_min_length)];
  return dialog("Change password", () =>
    form("Change password", [current.element, next.element], async () => {
      const response = await send("password", { current_password: current.value(), password: next.value() });
      await saved(response, location.hash, "Password changed");
    }),
  );
}

/** @type {(me: Json) => HTMLElement} */
const secondFactor = (me) =>
  card(
    subheader("Second factor", me.second_factor ? badge("On", "good") : badge("Off", "warning")),
    muted("A code from an authenticator app at each sign-in."),
    div(
      "row",
      button(me.second_factor ? "Replace device" : "Set up", async () =>
        changeFactor(me, await enrollment((await send("second-factor/generate", {})).data)),
      ),
      me.second_factor && !me.second_factor_required && button("Turn off", () => changeFactor(me), "danger"),
    ),
  );

/** Without a new `key`, turns the second factor off. @type {(me: Json, key?: Input<Json>) => Promise<unknown>} */
function changeFactor(me, key) {
  const password = currentPassword();
  const code = me.second_factor ? codeInput("Code from your current device") : undefined;
  const [state, action] = key ? ["on", "enable"] : ["off", "disable"];
  return dialog("Second factor", () =>
    form(`Turn ${state}`, [key?.element, password.element, code?.element], async () => {
      const body = { ...key?.value(), current_password: password.value(), current_code: code?.value() };
      await saved(
        await send(`second-factor/${action}`, body),
        location.hash,
        `The second factor is ${state}`,
      );
    }),
  );
}

/** @type {(me: Json, fingerprint?: string) => HTMLElement} */
function terminal({ person, login }, fingerprint) {
  const { type, path = "", name } = (person && login) || {};
  const settings = Object.entries({
    "-address": location.origin,
    "-ca-fingerprint": fingerprint,
    "-namespace": session.get()?.namespace,
    "-method": type === "jwt" ? "oidc" : type,
    "-path": path !== `${type}/` && trimSlashes(path),
    username: ["userpass", "ldap"].includes(type) && name,
  }).flatMap(([key, value]) => (value ? [`${key}=${shellQuote(value)}`] : []));
  return card(
    subheader("Sign in from a terminal"),
    div("snippet", copyable(`conclave login ${settings.join(" ")}`)),
    fingerprint &&
      muted(
        "Browsers and other programs trust this server with ",
        h("a", { href: "/v1/sys/tls/ca", download: "conclave-ca.crt" }, "its CA certificate"),
        ".",
      ),
  );
}
