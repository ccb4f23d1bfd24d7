// The list of problems on the home page, as `conclave doctor` prints it.

import { ignore, post, read } from "../lib/api.js";
import { button, dialog, form, notice, withCode } from "../lib/controls.js";
import { div, fill, h } from "../lib/dom.js";
import { DURATION, line } from "../lib/inputs.js";
import { can } from "../lib/permissions.js";
import { count, sentence, time, title } from "../lib/text.js";
import { badge, copyable, deferred, muted } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

const PROBLEMS = "sys/problems";
const [DISMISS, UNDISMISS] = [`${PROBLEMS}/dismiss`, `${PROBLEMS}/undismiss`];

/** @type {Record<string, string>} */
const TONES = { critical: "bad", warning: "warning" };

/** The section, or nothing for a token that may not read the list. @type {() => Promise<Content>} */
export async function problems() {
  const [mayRead, mayDismiss, mayUndismiss] = await Promise.all([
    can(PROBLEMS, "read"),
    can(DISMISS, "update"),
    can(UNDISMISS, "update"),
  ]);
  if (!mayRead) return undefined;
  const section = h("section", { class: "stack", "aria-label": "Problems", tabindex: -1 });
  const reload = () => {
    show();
    section.focus();
  };
  /** @type {(problem: Json) => Content} */
  const action = (problem) =>
    problem.dismissal
      ? mayUndismiss && button("List again", () => undismiss(problem).then(reload))
      : mayDismiss && button("Dismiss", async () => (await dismiss(problem)) === true && reload());
  const show = () =>
    fill(section, h("h2", {}, "Problems"), deferred(read(PROBLEMS).then((list) => view(list, action))));
  show();
  return section;
}

/** @type {(list: Json, action: (problem: Json) => Content) => Content} */
function view({ problems: open, dismissed, unchecked, ready_for_secrets: isReady }, action) {
  /** @type {(all: Json[]) => Content} */
  const entries = (all) =>
    all.length > 0 &&
    div(
      "problems",
      all.map((problem) => entry(problem, action(problem))),
    );
  const none = unchecked.length ? "No problem is known." : "No problems found.";
  const found = open.length ? `${count(open.length, "problem")}.` : none;
  return [
    muted(
      found,
      typeof isReady === "boolean" && ` The cluster is ${isReady ? "" : "not "}ready for real secrets.`,
    ),
    unchecked.map((/** @type {Json} */ item) =>
      notice(
        "warning",
        `Not checked: ${[item.check, ...location(item)].join(", ")}. ${sentence(item.reason)}`,
      ),
    ),
    entries(open),
    dismissed.length > 0 &&
      h("details", {}, h("summary", {}, count(dismissed.length, "dismissed problem")), entries(dismissed)),
  ];
}

/** Only a critical problem starts expanded, so that the tasks below stay in view. @type {(problem: Json, action: Content) => HTMLElement} */
function entry(problem, action) {
  const { id, severity, detail, effect, since, remedy, dismissal } = problem;
  return h(
    "details",
    { open: severity === "critical" && !dismissal },
    h(
      "summary",
      {},
      badge(title(severity), TONES[severity]),
      " ",
      h("span", {}, withCode(sentence(detail))),
      " ",
      h("small", {}, [id, ...location(problem)].join(" · ")),
    ),
    div(
      "stack tight",
      h("p", {}, withCode(effect), since && ` Since ${time(since)}.`),
      h("p", {}, withCode(remedy.text)),
      remedy.command && div("snippet", copyable(remedy.command)),
      dismissal && muted(`Dismissed by ${dismissal.by} until ${time(dismissal.until)}: ${dismissal.reason}`),
      div("row slot", action),
    ),
  );
}

/** @type {(item: Json) => string[]} */
const location = ({ subject, node, namespace: path }) =>
  [subject, node && `node ${node}`, path && `namespace ${path}`].filter(Boolean);

/** Resolves to `true` once the problem is hidden. @type {(problem: Json) => Promise<unknown>} */
function dismiss({ id, subject, node, namespace, effect }) {
  const [ttl, reason] = [line("Hide for", { ...DURATION, value: "7d" }), line("Reason")];
  return dialog(`Dismiss ${id}`, (close) =>
    form("Dismiss", [h("p", {}, withCode(effect)), ttl.element, reason.element], async () => {
      await post(DISMISS, { id, subject, node, namespace, ttl: ttl.value(), reason: reason.value() });
      close(true);
    }),
  );
}

/** A dismissal that covers more than this problem can only end as a whole. @type {(problem: Json) => Promise<Json>} */
async function undismiss({ id, subject, node, namespace }) {
  return (
    (await post(UNDISMISS, { id, subject, node, namespace }).catch(ignore(400))) ?? post(UNDISMISS, { id })
  );
}
