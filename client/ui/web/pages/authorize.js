// The OIDC provider's login page. Browsers get it at the authorization endpoint's own URL.

import { ApiError, isValid, request, session } from "../lib/api.js";
import { problem } from "../lib/controls.js";
import { go } from "../lib/route.js";
import { header, muted } from "../lib/views.js";
import { signInForm } from "./sign-in.js";

/** @import {Content} from "../lib/dom.js" */

/** Errors that the server returns only after it has checked `redirect_uri`. */
const RETURNED_TO_CLIENT = ["access_denied", "unauthorized_client", "unsupported_response_type"];

let signedInHere = false;

/** @type {() => Promise<Content>} */
export async function authorize() {
  const [, namespace, path] =
    /^\/v1\/(.*?)\/?(identity\/oidc\/provider\/[^/]+\/authorize)$/.exec(
      decodeURIComponent(location.pathname),
    ) ?? [];
  if (!path) throw new Error("This is not the address of an OIDC provider.");
  const query = Object.fromEntries(new URLSearchParams(location.search));
  const signIn = [
    header("Sign in"),
    muted(`to continue to ${URL.parse(query.redirect_uri)?.host || "the application"}`),
    await signInForm(() => {
      signedInHere = true;
      go();
    }, namespace),
  ];
  const mustSignIn = query.prompt?.split(" ").includes("login") && !signedInHere;
  if (mustSignIn || !(await isValid(session.get()))) return signIn;
  try {
    const { code } = await request("GET", path, { namespace, query });
    return redirect(query, { code });
  } catch (error) {
    const body = error instanceof ApiError ? error.body : {};
    if (body.error === "max_age_violation") return signIn;
    if (RETURNED_TO_CLIENT.includes(body.error))
      return redirect(query, { error: body.error, error_description: body.error_description });
    return [header("The application's request was refused"), problem(error)];
  }
}

/** @type {(query: Record<string, string>, response: Record<string, string>) => Content} */
function redirect({ redirect_uri, state }, response) {
  const url = new URL(redirect_uri);
  for (const [name, value] of Object.entries({ ...response, state })) {
    if (value) url.searchParams.set(name, value);
  }
  location.replace(url);
  return header("Returning to the application");
}
