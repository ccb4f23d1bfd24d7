// The policy editor, and explanations of access decisions.

import {
  CAS_MISMATCH,
  hasCode,
  hasStatus,
  ignore,
  list,
  lookup,
  read,
  remove,
  session,
  write,
} from "../lib/api.js";
import {
  button,
  destructive,
  dialog,
  field,
  form,
  input,
  linkButton,
  notice,
  problem,
  select,
  textarea,
  toast,
} from "../lib/controls.js";
import { div, fill, h } from "../lib/dom.js";
import { codeField, highlighted, policyText } from "../lib/hcl.js";
import { picker } from "../lib/inputs.js";
import { namesAt } from "../lib/names.js";
import { can, requires } from "../lib/permissions.js";
import { go, href } from "../lib/route.js";
import { trimSlashes } from "../lib/text.js";
import { card, deferred, entry, filtered, header, muted, tabs } from "../lib/views.js";
import { POLICY_TEMPLATES } from "./policy-templates.js";
import { policyVersions } from "./policy-versions.js";
import { dryRun } from "./who-can.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

const POLICIES = "sys/policies/acl/";
const LINT_DELAY_MS = 300;

/** @type {Page} */
export async function policies({ path: name, query }) {
  if (!name && query.view !== "new") {
    const names = (await list(POLICIES)).keys.filter((one) => one !== "root");
    return [
      header(
        "Policies",
        [],
        linkButton("Check access", href("explain")),
        requires(
          "write",
          `${POLICIES}*`,
          linkButton("New policy", href("policies", "", { view: "new" }), "primary"),
        ),
      ),
      filtered(names, ["Name"], (one) => [entry(one, href("policies", one), "policy")]),
    ];
  }
  const stored = name ? await read(POLICIES + name) : undefined;
  const deletion = destructive("Delete", `Tokens with the policy ${name} lose its permissions at once.`, () =>
    remove(POLICIES + name).then(() => go(href("policies"))),
  );
  const history = `sys/policies/versions/${name}`;
  const sections = [
    ["Rules", href("policies", name)],
    ["Versions", href("policies", name, { view: "versions" })],
  ];
  const top = [
    header(
      name || "New policy",
      [["Policies", href("policies")]],
      stored && name !== "default" && requires("delete", POLICIES + name, deletion),
    ),
    stored && requires("read", history, tabs(sections, query.view === "versions" ? "Versions" : "Rules")),
  ];
  if (query.view === "versions") return [top, await policyVersions(name)];
  if (query.version) stored.policy = (await read(history, { query: { version: query.version } })).policy;
  const rules =
    !stored || (await can(POLICIES + name, "update")) ? editor(stored) : card(highlighted(stored.policy));
  return [
    top,
    query.version && notice("info", `These are the rules of version ${query.version}. Save to restore them.`),
    div("split", rules, card(h("h2", {}, "Why is this denied?"), await explainer({ policies: name }))),
  ];
}

/** @type {(stored: Json) => HTMLElement} */
function editor(stored) {
  const name = input({ value: stored?.name, required: true, autofocus: true });
  const source = textarea(stored?.policy ?? "", { required: true });
  const [findings, conflict] = [div("stack tight"), div("stack slot")];
  /** @type {() => Promise<void>} */
  async function check() {
    const policy = source.value;
    const result = policy.trim() && (await lint(policy));
    if (policy === source.value) fill(findings, result);
  }
  let timer = setTimeout(check);
  source.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(check, LINT_DELAY_MS);
  };
  return card(
    form(
      "Save",
      [!stored && field("Name", name), templates(source), codeField("Rules", source), findings, conflict],
      async () => {
        const path = POLICIES + name.value.trim();
        try {
          await write(path, {
            policy: source.value,
            cas: stored?.version ?? -1,
            cas_required: stored?.cas_required,
            expiration: stored?.expiration,
          });
        } catch (error) {
          if (!hasCode(error, CAS_MISMATCH)) throw error;
          if (!stored) throw new Error("A policy with this name already exists.", { cause: error });
          stored = await read(path);
          return fill(
            conflict,
            notice(
              "warning",
              "Not saved: someone else changed this policy to the text below. Save again to replace it with yours.",
            ),
            highlighted(stored.policy),
          );
        }
        toast("Policy saved");
        go(href("policies", name.value.trim().toLowerCase()));
      },
      { cancel: href("policies"), beside: previewButton(name, source) },
    ),
  );
}

/** @type {(name: HTMLInputElement, source: HTMLTextAreaElement) => HTMLElement} */
const previewButton = (name, source) =>
  requires(
    "update",
    "sys/access/dry-run",
    button(
      "Preview impact",
      () =>
        source.form?.reportValidity() &&
        dialog("If you save this policy", () => deferred(dryRun(name.value.trim(), source.value))),
    ),
  );

/** @type {(source: HTMLTextAreaElement) => HTMLElement} */
function templates(source) {
  const menu = select(Object.keys(POLICY_TEMPLATES));
  const add = button("Add rules", () => {
    source.value =
      `${source.value.trimEnd()}\n\n# ${menu.value}\n${policyText(POLICY_TEMPLATES[menu.value])}`.trimStart();
    source.dispatchEvent(new Event("input", { bubbles: true }));
    source.focus();
  });
  return div("inline", field("Template", menu), add);
}

/** @type {(policy: string) => Promise<Content>} */
async function lint(policy) {
  try {
    /** @type {{doubts: Json[]}} */
    const { doubts } = await lookup("sys/policies/lint", { policy });
    return doubts.length
      ? doubts.map(({ line, message }) => notice("warning", `Line ${line}: ${message}`))
      : notice("good", "No problems found.");
  } catch (error) {
    return hasStatus(error, 403)
      ? muted("Checking as you type needs update on sys/policies/lint.")
      : problem(error);
  }
}

/** @type {Page} */
export const explain = async ({ path, query }) => [
  header("Check access"),
  card(await explainer({ path, operation: query.operation })),
];

/** @type {(initial: {path?: string, operation?: string, policies?: string}) => Promise<HTMLElement>} */
async function explainer(initial) {
  const path = input({ value: initial.path, required: true, placeholder: "secret/data/app/db" });
  const operation = select(
    ["read", "list", "create", "update", "patch", "delete", "scan"],
    initial.operation,
  );
  const [names, accessor, result] = [
    picker(
      "Policies",
      await namesAt(trimSlashes(POLICIES)),
      initial.policies ? [initial.policies] : [],
      "As they are saved.",
    ),
    input(),
    div("stack slot"),
  ];
  const fields = div(
    "fields",
    field("API path", path),
    field("Operation", operation),
    names.element,
    field("Token accessor", accessor, "Used instead of policies. With neither, your token is checked."),
  );
  /** @type {() => Promise<void>} */
  async function check() {
    const subject = accessor.value
      ? { accessor: accessor.value.trim() }
      : names.value().length
        ? { policies: names.value() }
        : { token: session.get()?.token };
    const request = lookup("sys/policies/explain", {
      ...subject,
      path: path.value.trim(),
      operation: operation.value,
    });
    const explanation = await (subject.token ? request.catch(ignore(403)) : request);
    if (explanation) return fill(result, verdict(explanation));
    const { capabilities } = await lookup("sys/capabilities-self", { paths: [path.value.trim()] });
    fill(
      result,
      notice(
        "info",
        `This needs the ${operation.value} capability. On this path your token has: ${capabilities.join(", ").replace("deny", "none")}.`,
      ),
      muted("To see the deciding rule, a token needs update on sys/policies/explain."),
    );
  }
  if (initial.path) check().catch((error) => fill(result, problem(error)));
  return div("stack", form("Check", fields, check, { style: "" }), result);
}

/** @type {(explanation: Json) => Content} */
function verdict({ allowed, denied_because, decided_by, lost, unrendered }) {
  /** @type {(role: string) => (rule: Json) => HTMLElement} */
  const describe =
    (role) =>
    ({ path, capabilities = [], source, sources = [source], reason }) =>
      div(
        "",
        `${role} `,
        h("code", {}, path),
        ` ${capabilities.join(", ")}`,
        reason && ` (${reason.replaceAll("_", " ")})`,
        sources.map((/** @type {Json} */ { policy, line }) =>
          muted(h("a", { href: href("policies", policy) }, policy), `, line ${line}`),
        ),
      );
  return [
    allowed ? notice("good", "Allowed") : notice("bad", `Denied: ${denied_because}`),
    decided_by && describe("Decided by")(decided_by),
    lost.map(describe("Overridden:")),
    unrendered.map(describe("Not applicable:")),
  ];
}
