// Choosing and enabling a secrets engine or auth method.

import { ignore, mounts, read, write } from "../lib/api.js";
import { form } from "../lib/controls.js";
import { OPTIONAL, cards, depending, grid, line } from "../lib/inputs.js";
import { href } from "../lib/route.js";
import { trimSlashes, unusedPath } from "../lib/text.js";
import { card, header, saved } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */

/** Labels and purposes by type. A type that is missing here is offered by its name. @type {Record<string, Record<string, string[]>>} */
const TYPES = {
  secret: {
    kv: ["Key-value", "Store passwords and API keys, with history"],
    pki: ["Certificates", "Run a CA for TLS certificates"],
    database: ["Databases", "Issue short-lived database users"],
    transit: ["Encryption", "Encrypt and sign without handling keys"],
    ssh: ["SSH", "Sign keys of users and hosts"],
    totp: ["One-time codes", "Generate and check TOTP codes"],
    aws: ["AWS", "Issue IAM users and sessions"],
    azure: ["Azure", "Issue service principals"],
    gcp: ["Google Cloud", "Issue tokens and service account keys"],
    kubernetes: ["Kubernetes", "Issue service account tokens"],
    ldap: ["LDAP", "Issue and rotate directory accounts"],
    webhook: ["Webhook", "Issue credentials through your own service"],
  },
  auth: {
    userpass: ["Username and password", "People, stored in Conclave"],
    oidc: ["Single sign-on", "People, through an OIDC provider"],
    ldap: ["LDAP", "People in your directory"],
    github: ["GitHub", "Members of an organization"],
    approle: ["AppRole", "Servers, with a role ID and a secret ID"],
    kubernetes: ["Kubernetes", "Pods, with their service account"],
    jwt: ["JWT", "GitHub Actions, GitLab CI and other jobs"],
    cert: ["TLS certificate", "Clients with a certificate"],
    aws: ["AWS", "IAM principals and EC2 instances"],
    azure: ["Azure", "Managed identities"],
    gcp: ["Google Cloud", "Service accounts and instances"],
  },
};
/** Built in, or another name for a type above. */
const OMITTED = ["cubbyhole", "generic", "kv-v1", "kv-v2", "openldap", "token"];

/** @type {(section: import("./mounts.js").Section, preferred?: string) => Promise<Content>} */
export async function chooser({ page, heading, noun, kind, table }, preferred) {
  const catalog = await read("sys/plugins/catalog").catch(ignore(403, 404));
  const used = Object.keys((await mounts())[kind]);
  const options = [...Object.keys(TYPES[kind]), ...(catalog?.[kind] ?? [])]
    .filter((name) => !OMITTED.includes(name))
    .map((name) => {
      const [label, about] = TYPES[kind][name] ?? [name];
      return [name, { label, about }];
    });
  const type = cards("Type", Object.fromEntries(options), preferred);
  const path = depending(type, (name) =>
    line("Path", { value: unusedPath(`${name}/`, used) }, "Policies and clients address it by this path."),
  );
  const description = line("Description", OPTIONAL);
  return [
    header(`Enable ${noun}`, [[heading, href(page)]]),
    card(
      form("Enable", [type.element, grid(path, description)], async () => {
        const at = trimSlashes(path.current().value());
        const options = type.value() === "kv" ? { version: "2" } : undefined;
        await saved(
          await write(table + at, { type: type.value(), description: description.value(), options }),
          type.value() === "oidc" ? href("people", "", { view: "sso", at: `${at}/` }) : href(page, `${at}/`),
          "Enabled",
        );
      }),
    ),
  ];
}
