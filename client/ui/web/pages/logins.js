// Presets for the ways in which applications log in.

import { hasStatus, ignore, read } from "../lib/api.js";
import { OPTIONAL, dropdown, fileText, grid, line } from "../lib/inputs.js";

/** @import {Input} from "../lib/inputs.js" */
/** @import {Json} from "../lib/text.js" */

/**
 * @typedef {object} Login
 * @property {string} label
 * @property {string} about
 * @property {string} type Of the auth method.
 * @property {string} path Where a new mount goes.
 * @property {string} [issuer] Of its JWTs.
 * @property {() => Input<Json>} [config] The settings of a mount that has none yet.
 * @property {() => Input<Json>} role
 */

/** Inputs whose values make a request body. @type {(inputs: Record<string, Input<Json>>, shape?: (values: Json) => Json) => Input<Json>} */
const body = (inputs, shape = (values) => values) => ({
  element: grid(...Object.values(inputs)),
  value: () => shape(Object.fromEntries(Object.entries(inputs).map(([name, one]) => [name, one.value()]))),
});

/** @type {(path: string, issuer?: string) => Omit<Login, "label" | "about" | "role">} */
const jwt = (path, issuer) => ({
  type: "jwt",
  path,
  issuer,
  config: () =>
    body(
      {
        url: line(
          "Issuer URL",
          { type: "url", value: issuer },
          "Conclave fetches the signing keys from here.",
        ),
      },
      ({ url }) => ({ oidc_discovery_url: url, bound_issuer: url }),
    ),
});

/** @type {(user_claim: string, bound_claims: Json) => Json} */
const jobRole = (user_claim, bound_claims) => ({
  role_type: "jwt",
  user_claim,
  bound_audiences: [location.origin],
  bound_claims_type: "glob",
  bound_claims,
  token_ttl: "10m",
});

/** @type {() => Input<string>} */
const branch = () => line("Branch", { value: "main" }, "`*` matches any text, as in `release/*`.");
const NUMERIC = { pattern: "\\d+", title: "A number", inputmode: "numeric" };

/** @type {Record<string, Login>} */
export const APPLICATION_LOGINS = {
  approle: {
    label: "AppRole",
    about: "Any server, with a role ID and a secret ID",
    type: "approle",
    path: "approle/",
    role: () =>
      body(
        {
          secret_id_ttl: dropdown(
            "Secret IDs expire",
            { "1d": "After a day", "7d": "After a week", "30d": "After 30 days", "0s": "Never" },
            "30d",
          ),
        },
        (role) => ({ ...role, token_ttl: "1h" }),
      ),
  },
  kubernetes: {
    label: "Kubernetes",
    about: "Pods, with their service account",
    type: "kubernetes",
    path: "kubernetes/",
    config: () =>
      body({
        kubernetes_host: line("API server", { type: "url", placeholder: "https://kubernetes.default.svc" }),
        token_reviewer_jwt: line(
          "Reviewer token",
          { ...OPTIONAL, type: "password" },
          "Of an account with `system:auth-delegator`. Not needed if Conclave runs in the cluster.",
        ),
        kubernetes_ca_cert: fileText("CA certificate", {}, "Not needed if Conclave runs in the cluster."),
      }),
    role: () =>
      body(
        {
          bound_service_account_namespaces: line("Kubernetes namespace"),
          bound_service_account_names: line("Service account"),
        },
        (role) => ({ ...role, token_ttl: "1h" }),
      ),
  },
  github: {
    label: "GitHub Actions",
    about: "The workflows of one repository",
    ...jwt("github-actions/", "https://token.actions.githubusercontent.com"),
    role: () =>
      body(
        {
          id: line(
            "Repository ID",
            NUMERIC,
            "From `gh api repos/OWNER/NAME --jq .id`. Unlike a name, nobody else can take it over.",
          ),
          ref: branch(),
        },
        ({ id, ref }) => jobRole("repository", { repository_id: id, ref: `refs/heads/${ref}` }),
      ),
  },
  gitlab: {
    label: "GitLab CI",
    about: "The jobs of one project's protected branches",
    ...jwt("gitlab/", "https://gitlab.com"),
    role: () =>
      body(
        {
          project_id: line("Project ID", NUMERIC, "In the project's Settings, under General."),
          ref: branch(),
        },
        (claims) => jobRole("project_id", { ...claims, ref_type: "branch", ref_protected: "true" }),
      ),
  },
  jwt: {
    label: "Other JWT",
    about: "A token from any OpenID Connect issuer",
    ...jwt("jwt/"),
    role: () =>
      body(
        {
          bound_subject: line("Subject", {}, "The token's `sub` claim."),
          bound_audiences: line("Audience", {}, "The token's `aud` claim."),
        },
        (role) => ({ ...role, role_type: "jwt", user_claim: "sub", token_ttl: "1h" }),
      ),
  },
};

/** A mount's settings: undefined if it has none, and empty if the token cannot read them. @type {(base: string) => Promise<Json>} */
export const loginConfig = (base) =>
  read(`${base}config`).catch((error) => (hasStatus(error, 403) ? {} : ignore(400, 404, 405)(error)));
