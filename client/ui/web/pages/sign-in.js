// Signing in by token, password, LDAP or OIDC, with MFA.

import { ignore, isValid, read, request, session } from "../lib/api.js";
import { dialog, field, form, input, select } from "../lib/controls.js";
import { div, fill, h } from "../lib/dom.js";
import { currentRoute, href, namespace } from "../lib/route.js";
import { encodePath, randomId } from "../lib/text.js";
import { header, muted } from "../lib/views.js";

/** @import {Options} from "../lib/api.js" */
/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

const METHODS = {
  token: "Token",
  userpass: "Username and password",
  ldap: "LDAP",
  oidc: "Single sign-on (OIDC)",
};
const OIDC_CHANNEL = "oidc-callback";

/** @type {(done: () => void, initialNamespace?: string) => HTMLElement} */
export function signInForm(done, initialNamespace = namespace()) {
  const { query } = currentRoute();
  const method = select(METHODS, query.method ?? localStorage.getItem("method") ?? "token");
  const token = input({ type: "password", required: true, autofocus: true });
  const username = input({ autocomplete: "username", required: true, autofocus: true });
  const password = input({ type: "password", autocomplete: "current-password", required: true });
  const [role, mount, space] = [input(), input({ value: query.mount }), input({ value: initialNamespace })];
  const [credentials, mountField] = [div("stack"), field("Mount path", mount)];
  /** @type {() => void} */
  function showFields() {
    mount.placeholder = method.value;
    mountField.hidden = method.value === "token";
    if (method.value === "token") fill(credentials, field("Token", token));
    else if (method.value === "oidc")
      fill(credentials, field("Role", role, "Leave it empty for the default role."));
    else fill(credentials, field("Username", username), field("Password", password));
  }
  /** @type {(options: Options) => Promise<Json>} */
  async function login(options) {
    const path = `auth/${mount.value.trim().replace(/^auth\/|\/$/g, "") || method.value}`;
    if (method.value === "token") return { auth: { client_token: token.value.trim() } };
    if (method.value === "oidc") return oidcLogin(path, role.value.trim(), options);
    /** @type {(stale: boolean) => Promise<Json>} */
    const attempt = (stale) =>
      request("POST", `${path}/login/${username.value.trim()}`, {
        ...options,
        stale,
        body: { password: password.value },
      });
    // A node with local reads can issue a batch token without a leader.
    return (await attempt(false).catch(ignore(503))) ?? attempt(true);
  }
  method.onchange = showFields;
  showFields();
  const more = h(
    "details",
    { open: Boolean(initialNamespace || query.mount) },
    h("summary", {}, "More options"),
    div("stack", field("Namespace", space), mountField),
  );
  return form("Sign in", [field("Method", method), credentials, more], async () => {
    const anonymous = { token: "", namespace: space.value.trim().replace(/^\/|\/$/g, "") };
    const { auth } = await login(anonymous);
    const granted = auth.mfa_requirement ? await secondFactor(auth.mfa_requirement, anonymous) : auth;
    if (!granted) return;
    const signedIn = { ...anonymous, token: granted.client_token };
    if (!(await isValid(signedIn))) throw new Error("This token is invalid or has expired.");
    const self = await read("auth/token/lookup-self", signedIn).catch(ignore(403));
    if (!session.get() && !namespace().startsWith(signedIn.namespace)) {
      history.replaceState(null, "", href("home", "", { ns: signedIn.namespace }));
    }
    session.set({ ...signedIn, name: self?.display_name ?? "token", issued: method.value !== "token" });
    localStorage.setItem("method", method.value);
    done();
  });
}

/** @type {Promise<unknown> | undefined} */
let pending;

/** Signs in above the current page, which keeps its input. @type {() => Promise<unknown>} */
export function signInAgain() {
  pending ??= dialog("Your session has expired", (close) => [
    muted("Sign in again to continue where you were."),
    signInForm(() => close(true), session.get()?.namespace),
  ]).finally(() => (pending = undefined));
  return pending;
}

/** @type {(requirement: Json, options: Options) => Promise<Json>} */
function secondFactor({ mfa_request_id, mfa_constraints }, options) {
  const methods = new Map(
    Object.values(mfa_constraints)
      .flatMap((rule) => rule.any)
      .map((one) => [one.id, one.name]),
  );
  const codes = [...methods].map(([id, name]) => ({
    id,
    name,
    control: input({ inputmode: "numeric", autocomplete: "one-time-code" }),
  }));
  const fields = codes.map(({ name, control }) =>
    field(`Code from ${name || "your authenticator"}`, control),
  );
  return dialog("Verify your identity", (close) =>
    form("Verify", fields, async () => {
      const typed = codes
        .filter(({ control }) => control.value)
        .map(({ id, control }) => [id, [control.value.replaceAll(" ", "")]]);
      const body = { mfa_request_id, mfa_payload: Object.fromEntries(typed) };
      close((await request("POST", "sys/mfa/validate", { ...options, body })).auth);
    }),
  );
}

/** Uses a pop-up, so that an edit on this page survives. @type {(mount: string, role: string, options: Options) => Promise<Json>} */
async function oidcLogin(mount, role, options) {
  const popup = open("", "_blank", "width=520,height=680");
  if (!popup) throw new Error("Allow pop-up windows for this site, then try again.");
  const channel = new BroadcastChannel(OIDC_CHANNEL);
  try {
    // The same address as in Vault's UI, so that existing roles and providers allow it.
    const redirect_uri = `${location.origin}/ui/vault/${encodePath(mount)}/oidc/callback`;
    const client_nonce = randomId();
    const { data } = await request("POST", `${mount}/oidc/auth_url`, {
      ...options,
      body: { role, redirect_uri, client_nonce },
    });
    if (!/^https?:/.test(data.auth_url))
      throw new Error(`Add ${redirect_uri} to the role's allowed_redirect_uris.`);
    const state = new URL(data.auth_url).searchParams.get("state");
    popup.location.href = data.auth_url;
    /** @type {Json} */
    const response = await dialog("Waiting for your provider", (close) => {
      channel.onmessage = (message) => message.data.state === state && close(message.data);
      return muted("Complete the sign-in in the other window.");
    });
    if (!response || response.error)
      throw new Error(response?.error_description ?? response?.error ?? "The sign-in was cancelled.");
    return await request("GET", `${mount}/oidc/callback`, {
      ...options,
      once: true,
      query: { ...response, client_nonce },
    });
  } finally {
    channel.close();
    popup.close();
  }
}

/** The pop-up's last page: passes the provider's response to the console. @type {() => Content} */
export function oidcCallback() {
  new BroadcastChannel(OIDC_CHANNEL).postMessage(Object.fromEntries(new URLSearchParams(location.search)));
  history.replaceState(null, "", location.pathname);
  return [header("Return to the console"), muted("You can close this window.")];
}
