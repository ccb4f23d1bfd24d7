// Setting up a certificate authority, up to its first role.

import { Task, checkUnused, mounts, mountsOf, write } from "../lib/api.js";
import { form, linkButton } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { NAME, cards, depending, dropdown, fileText, grid, line, pickOne } from "../lib/inputs.js";
import { href } from "../lib/route.js";
import { moreOptions } from "../lib/schema-form.js";
import { encodePath, trimSlashes, unusedPath } from "../lib/text.js";
import { card, file, header, muted, properties, saved } from "../lib/views.js";

/** @import {Input} from "../lib/inputs.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

/** `install` gives the mount `base` its issuer. It returns a CSR if another CA has to sign first. @typedef {{element: HTMLElement, install: (task: Task, base: string, ca: Json) => Promise<string | void>}} Parent */

const PARENTS = {
  root: { label: "A new root", about: "In a mount of its own, which issues nothing else" },
  mount: { label: "A CA in Conclave", about: "Another certificate engine signs" },
  outside: { label: "An outside CA", about: "You take a signing request to it" },
  bundle: { label: "Already signed", about: "Import a CA's certificate and key" },
};
const KEY_TYPES = { ec: "ECDSA P-256", rsa: "RSA 2048, for old clients" };

/** The value is in days. @type {(label: string, value: number) => Input<number>} */
function years(label, value) {
  const typed = line(`${label}, in years`, { type: "number", min: 1, max: 50, value });
  return { ...typed, value: () => Math.round(+typed.value() * 365.25) };
}

/** @type {Page} */
export const ca = async () => [
  header("Set up a certificate authority", [["Secrets", href("secrets")]]),
  await caSetup(),
];

/** Without `mounted`, it also enables the engine. @type {(mounted?: string) => Promise<HTMLElement>} */
export async function caSetup(mounted) {
  const used = Object.keys((await mounts()).secret);
  const others = (await mountsOf("secret", "pki")).filter((path) => path !== mounted);
  const name = line(
    "Organization",
    { autofocus: true, placeholder: "Example", maxlength: 50 },
    "The CA is named after it.",
  );
  const domains = line(
    "Domains",
    { placeholder: "example.com, example.internal" },
    "Certificates can be issued for these and their subdomains.",
  );
  const choice = cards(
    "Who signs this CA?",
    Object.fromEntries(Object.entries(PARENTS).filter(([key]) => key !== "mount" || others.length)),
  );
  const parent = depending(choice, (key) =>
    key === "root"
      ? newRoot(used)
      : key === "mount"
        ? otherMount(others)
        : key === "outside"
          ? OUTSIDE
          : bundle(),
  );
  const path = line("Path", { value: mounted ?? unusedPath("pki/", used), readonly: Boolean(mounted) });
  const role = line(
    "Role",
    { ...NAME, value: "server" },
    "Its certificates last 90 days by default, and at most a year.",
  );
  const key = dropdown("Key type", KEY_TYPES);
  const address = line(
    "Public address",
    { type: "url", value: location.origin },
    "Certificates tell clients to fetch revocation lists from here.",
  );
  const task = new Task();
  /** @type {() => Promise<void>} */
  async function submit() {
    const [base, organization, key_type] = [`${trimSlashes(path.value())}/`, name.value(), key.value()];
    const [rolePath, next] = [`${base}roles/${role.value()}`, href("secrets", base, { tab: "Issue" })];
    const allowed = parseDomains(domains.value());
    if (!mounted) await task.write(`sys/mounts/${base}`, { type: "pki", description: "Issuing CA" });
    else if (!task.wrote(rolePath)) await checkUnused(rolePath);
    await publish(task, base, address.value());
    const csr = await parent
      .current()
      .install(task, base, { organization, key_type, address: address.value() });
    await task.write(rolePath, {
      allowed_domains: allowed,
      allow_subdomains: true,
      allow_bare_domains: true,
      allow_localhost: false,
      allow_ip_sans: false,
      key_type,
      ttl: "90d",
      max_ttl: "365d",
    });
    if (csr) page.replaceWith(signedForm(base, csr));
    else await saved(task, next, "The CA is ready");
  }
  const page = card(
    form(
      "Create CA",
      [grid(name, domains), choice.element, parent.element, moreOptions(path, role, key, address)],
      submit,
      { cancel: href("secrets") },
    ),
  );
  return page;
}

/** @type {(task: Task, base: string, address: string) => Promise<void>} */
function publish(task, base, address) {
  const url = `${trimSlashes(address)}/v1/${encodePath(trimSlashes(`${task.options.namespace}/${base}`))}`;
  return task.write(`${base}config/urls`, {
    issuing_certificates: [`${url}/ca`],
    crl_distribution_points: [`${url}/crl`],
    ocsp_servers: [`${url}/ocsp`],
  });
}

/** @type {Parent} */
const OUTSIDE = {
  element: muted("The key is generated here and never leaves Conclave."),
  install: async (task, base, { organization, key_type }) =>
    (
      await task.write(`${base}intermediate/generate/internal`, {
        common_name: `${organization} Issuing CA`,
        key_type,
      })
    ).csr,
};

/** @type {(task: Task, base: string, ca: Json, signer: string, days: number) => Promise<void>} */
async function signIntermediate(task, base, ca, signer, days) {
  const csr = await OUTSIDE.install(task, base, ca);
  const { certificate, ca_chain } = await task.write(`${signer}root/sign-intermediate`, {
    csr,
    common_name: `${ca.organization} Issuing CA`,
    // Unlike a TTL, a date is not cut to the signing mount's maximum.
    not_after: new Date(Date.now() + days * 86_400_000).toISOString().replace(/T.*/, "T00:00:00Z"),
    max_path_length: 0,
    issuer_ref: ca.issuer_id,
  });
  await task.write(`${base}intermediate/set-signed`, {
    certificate: [...new Set([certificate, ...ca_chain])].join("\n"),
  });
}

/** @type {(used: string[]) => Parent} */
function newRoot(used) {
  const [root, own] = [years("Root lifetime", 10), years("Issuing CA lifetime", 5)];
  return {
    element: grid(root, own),
    async install(task, base, ca) {
      if (own.value() >= root.value()) throw new Error("The root must outlive the issuing CA.");
      const [signer, ttl] = [unusedPath(`${trimSlashes(base)}-root/`, used), `${root.value()}d`];
      await task.write(`sys/mounts/${signer}`, {
        type: "pki",
        description: `Root CA of ${base}`,
      });
      // The mount's maximum, 32 days by default, would cut the lifetime short.
      await task.write(`sys/mounts/${signer}tune`, { max_lease_ttl: ttl });
      await publish(task, signer, ca.address);
      const { issuer_id } = await task.write(`${signer}root/generate/internal`, {
        common_name: `${ca.organization} Root CA`,
        key_type: ca.key_type,
        ttl,
      });
      await signIntermediate(task, base, { ...ca, issuer_id }, signer, own.value());
    },
  };
}

/** @type {(paths: string[]) => Parent} */
function otherMount(paths) {
  const [signer, own] = [
    pickOne("Signing engine", new Map(paths.map((path) => [path, path]))),
    years("Issuing CA lifetime", 5),
  ];
  return {
    element: grid(signer, own),
    install: (task, base, ca) => signIntermediate(task, base, ca, signer.value(), own.value()),
  };
}

/** @type {() => Parent} */
function bundle() {
  const pem = fileText(
    "Certificates and key",
    { required: true, class: "masked" },
    "PEM blocks in any order. The key must not be encrypted.",
  );
  return {
    element: pem.element,
    install: async (task, base) =>
      void (await task.write(`${base}issuers/import/bundle`, { pem_bundle: pem.value() })),
  };
}

/** The second half of signing by an outside CA, which can take days. @type {(base: string, csr?: string) => HTMLElement} */
export function signedForm(base, csr) {
  const pem = fileText(
    "Signed certificate",
    { required: true },
    "Followed by the certificates of the CAs above it.",
  );
  return card(
    h("h2", {}, "Waiting for the outside CA"),
    csr
      ? [
          muted(
            `Have this request signed as a CA certificate. You can leave, and continue later at ${base}.`,
          ),
          properties([["Signing request", file("ca.csr", csr)]]),
        ]
      : div(
          "row",
          muted("Lost the signing request?"),
          linkButton("Start again", href("secrets", base, { tab: "Issue", view: "setup" }), "quiet"),
        ),
    form("Import certificate", pem.element, async () => {
      const response = await write(`${base}intermediate/set-signed`, { certificate: pem.value() });
      await saved(response, href("secrets", base, { tab: "Issue" }), "Certificate imported");
    }),
  );
}

/** The role allows subdomains, and would take a leading `*.` literally. @type {(typed: string) => string[]} */
function parseDomains(typed) {
  const domains = typed
    .split(/[\s,;]+/)
    .filter(Boolean)
    .map((one) => one.replace(/^\*?\.|\.$/g, ""));
  const invalid = domains.find((one) => /[*/:@]/.test(one));
  if (invalid) throw new Error(`${invalid} is not a domain name, such as example.com.`);
  return [...new Set(domains)];
}
