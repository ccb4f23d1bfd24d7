// Issuing, listing, downloading and revoking certificates.

import { ignore, list, mapRequests, read, request, write } from "../lib/api.js";
import { button, destructive, form, linkButton, notice } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import {
  DURATION,
  OPTIONAL,
  depending,
  dropdown,
  fileText,
  grid,
  line,
  pickOne,
  picker,
} from "../lib/inputs.js";
import { namesAt, usableNames } from "../lib/names.js";
import { can, requires } from "../lib/permissions.js";
import { go } from "../lib/route.js";
import { count, duration, time, title } from "../lib/text.js";
import {
  badge,
  card,
  deferred,
  details,
  empty,
  entry,
  file,
  filtered,
  muted,
  saved,
  subheader,
  warnings,
} from "../lib/views.js";
import { parseCertificate } from "../lib/x509.js";
import { caSetup, signedForm } from "./ca-setup.js";
import { collection } from "./collection.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */
/** @import {Design, Tab, View} from "./engine.js" */

const FOREVER = "36500d";
const SELECTIONS = {
  [FOREVER]: "Valid",
  "7d": "Expiring within 7 days",
  "30d": "Expiring within 30 days",
  "90d": "Expiring within 90 days",
  "certs/revoked": "Revoked",
  certs: "All, including expired",
};
const PARSED_PER_PAGE = 100;

/** @type {Design} */
export const PKI = {
  tabs: [
    ["Issue", issue, "update", "issue/*"],
    ["Sign a CSR", (tab) => issue(tab, "sign"), "update", "sign/*"],
    ["Certificates", certificates, "read", "certs/expiring"],
    ["Issuers", issuers],
  ],
  lists: { roles: "Roles", keys: "Keys", "acme/mgmt/account/keyid": "ACME accounts" },
};

/** @type {(timestamp: string) => HTMLElement} */
export function expiry(timestamp) {
  const days = (Date.parse(timestamp) - Date.now()) / 86_400_000;
  const soon =
    days < 30 && badge(days < 1 ? "within a day" : `in ${count(Math.round(days), "day")}`, "warning");
  return div("row", time(timestamp), days < 0 ? badge("expired", "bad") : soon);
}

/** @param {Tab} tab @returns {Promise<Content>} */
async function issue({ endpoints: { base }, query, link }, verb = "issue") {
  const { keys, key_info } = await list(`${base}issuers`);
  if (!keys.some((id) => key_info[id].key_id)) {
    if (!(await can(`${base}intermediate/set-signed`, "update")))
      return empty("No CA yet", "An administrator has to set one up.");
    return query.view !== "setup" && (await namesAt(`${base}keys`))?.size ? signedForm(base) : caSetup(base);
  }
  const roles = await usableNames(`${base}roles`, `${base}${verb}/`);
  if (roles?.size === 0)
    return empty(
      "No role yet",
      "A role limits the names and lifetimes of certificates. A root CA needs none.",
      requires(
        "write",
        `${base}roles/*`,
        linkButton("Create a role", link({ tab: "Roles", view: "new" }), "primary"),
      ),
    );
  const role = pickOne("Role", roles, query.item);
  const limits = depending(role, (name) => ({
    element: name ? deferred(allowedBy(`${base}roles/${name}`)) : div("slot"),
  }));
  const name =
    verb === "sign"
      ? fileText("Signing request", { required: true })
      : line("Common name", { autofocus: true, placeholder: "app.example.com" });
  const others = picker(
    "Other names",
    undefined,
    [],
    "Host names, and IP addresses or URIs if the role allows them.",
  );
  const ttl = line("Lifetime", { ...OPTIONAL, ...DURATION, placeholder: "The role's default, or 12h, 30d" });
  const page = card(
    form(title(verb), [grid(name, role, others, ttl), limits.element], async () => {
      /** @type {Json} */
      const body = { [verb === "sign" ? "csr" : "common_name"]: name.value(), ttl: ttl.value() || undefined };
      for (const one of others.value())
        (body[one.includes("://") ? "uri_sans" : /^[\d.]+$|:/.test(one) ? "ip_sans" : "alt_names"] ??=
          []).push(one);
      const response = await write(`${base}${verb}/${role.value()}`, body);
      page.replaceWith(
        div(
          "stack",
          warnings(response),
          response.data.private_key &&
            notice("warning", "Download the private key now. Conclave does not keep it."),
          certificateView(response.data, button(`${title(verb)} another`, go)),
        ),
      );
    }),
  );
  return page;
}

/** @type {(path: string) => Promise<Content>} */
async function allowedBy(path) {
  const role = await read(path).catch(ignore(403, 404));
  if (!role || role.allow_any_name || !role.allowed_domains.length) return undefined;
  return muted(
    `This role issues for ${role.allowed_domains.join(", ")}${role.allow_subdomains ? ", with subdomains" : ""}${role.max_ttl ? `, for up to ${duration(role.max_ttl)}` : ""}.${role.allow_ip_sans ? "" : " To allow IP addresses, edit it under Roles."}`,
  );
}

/** @type {(data: Json, ...actions: Content[]) => HTMLElement} */
function certificateView(
  { certificate, private_key, ca_chain = [], serial_number, revocation_time },
  ...actions
) {
  const { subject, issuer, expires } = parseCertificate(certificate);
  const stem = subject.replace(/[^\w.-]+/g, "_") || "certificate";
  const chain = ca_chain
    .map((/** @type {string} */ pem) => pem.trim())
    .filter((/** @type {string} */ pem) => pem !== certificate.trim())
    .join("\n");
  return div(
    "stack",
    subheader(subject || serial_number, ...actions),
    details({
      issued_by: h("span", {}, issuer),
      expires: expiry(expires),
      revoked: revocation_time ? badge(time(revocation_time * 1000), "bad") : undefined,
      serial_number,
      certificate: file(`${stem}.pem`, certificate),
      private_key: private_key && file(`${stem}.key`, private_key),
      ca_chain: chain && file("ca-chain.pem", chain),
      certificate_with_chain: chain && file(`${stem}-fullchain.pem`, `${certificate.trim()}\n${chain}`),
    }),
  );
}

/** @type {View} */
async function issuers(tab) {
  if (tab.query.item) return collection({ path: "issuers", item: "issuer/{issuer_ref}" }, tab);
  const { base } = tab.endpoints;
  const { keys, key_info } = await list(`${base}issuers`);
  if (!keys.length) return empty("No CA yet", "Set one up under Issue.");
  keys.sort((a, b) => key_info[b].is_default - key_info[a].is_default);
  return mapRequests(keys, async (item) => {
    const data = await read(`${base}issuer/${item}/json`);
    const { subject, issuer } = parseCertificate(data.certificate);
    return certificateView(
      data,
      key_info[item].is_default && badge("signs by default", "good"),
      subject === issuer && badge("root: clients must trust it", "info"),
      requires("read", `${base}issuer/${item}`, linkButton("Details", tab.link({ item }))),
    );
  });
}

/** @type {View} */
async function certificates({ endpoints: { base }, query: { show = FOREVER, after, item }, link }) {
  if (item) {
    const data = await read(`${base}cert/${item}`);
    return certificateView(
      { ...data, serial_number: item },
      !data.revocation_time && revokeButton(base, item, item),
    );
  }
  if (!Object.hasOwn(SELECTIONS, show)) throw new Error("There is no such list.");
  const query = { ...(after && { after }) };
  /** @type {{certificates: Json[], next?: string}} */
  const { certificates, next } = await (show.startsWith("certs")
    ? bySerial(base, show, query)
    : read(`${base}certs/expiring`, { query: { ...query, within: show } }));
  const selection = dropdown("Show", SELECTIONS, show);
  selection.element.onchange = () => go(link({ show: selection.value() }));
  /** @type {(certificate: Json) => Content[]} */
  const row = ({ common_name, serial_number, not_after, role, is_ca, revoked }) => [
    div(
      "row",
      entry(
        common_name || serial_number,
        link(is_ca ? { tab: "Issuers" } : { item: serial_number }),
        "certificate",
      ),
      is_ca && badge("CA"),
      revoked && badge("revoked", "bad"),
    ),
    expiry(not_after),
    role,
    !is_ca && !revoked && revokeButton(base, serial_number, common_name),
  ];
  return [
    div("row", selection.element),
    certificates.length
      ? filtered(
          certificates,
          ["Subject", "Expires", "Role", "Actions"],
          row,
          [],
          (one) => `${[one.common_name, one.dns_names, one.serial_number, one.role]}`,
        )
      : empty("No such certificates", "Certificates of roles with no_store are not tracked."),
    next && div("row", linkButton("Next page", link({ show, after: next }))),
  ];
}

/** These lists have only serial numbers, so each certificate is read. @type {(base: string, path: string, query: Record<string, string>) => Promise<Json>} */
async function bySerial(base, path, query) {
  const page = await request("LIST", base + path, { query: { ...query, limit: `${PARSED_PER_PAGE}` } }).catch(
    ignore(404),
  );
  const certificates = await mapRequests(page?.data.keys ?? [], async (serial_number) => {
    const { certificate, revocation_time } = await read(`${base}cert/${serial_number}`);
    const { subject, expires } = parseCertificate(certificate);
    return { serial_number, common_name: subject, not_after: expires, revoked: revocation_time > 0 };
  });
  return { certificates, next: page?.data.keys[PARSED_PER_PAGE - 1] };
}

/** @type {(base: string, serial_number: string, name: string) => HTMLElement} */
const revokeButton = (base, serial_number, name) =>
  requires(
    "update",
    `${base}revoke`,
    destructive("Revoke", `The certificate ${name} is revoked permanently.`, async () =>
      saved(await write(`${base}revoke`, { serial_number }), location.hash, "Certificate revoked"),
    ),
  );
