// Access review: one tab for each question, each with its own policy path.

import { linkButton, problem } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { can, requires } from "../lib/permissions.js";
import { href } from "../lib/route.js";
import { header, tabs } from "../lib/views.js";
import { accessHistory, lastUse } from "./history.js";
import { hygiene } from "./hygiene.js";
import { leak } from "./leak.js";
import { whatCan, whoCan } from "./who-can.js";

/** @import {Page} from "../lib/route.js" */

/** By the path below `sys/access/`: label, capability and content. @type {Record<string, [string, string, Page]>} */
const QUESTIONS = {
  "who-can": ["Who can", "update", whoCan],
  "what-can": ["What they can do", "update", whatCan],
  history: ["Who did", "read", accessHistory],
  "last-use": ["Last use", "read", lastUse],
  hygiene: ["Hygiene", "update", hygiene],
  "leak/report": ["After a leak", "sudo", leak],
};

/** @type {Page} */
export async function access(route) {
  const all = Object.entries(QUESTIONS);
  const permitted = await Promise.all(
    all.map(([path, [, capability]]) => can(`sys/access/${path}`, capability)),
  );
  const offered = all.filter((_, index) => permitted[index]);
  const [, [current, , view]] = all.find(([path]) => path === route.path) ?? offered[0] ?? all[0];
  return [
    header("Access review"),
    tabs(
      offered.map(([path, [label]]) => [label, href("access", path)]),
      current,
    ),
    div("stack", await view(route).catch(problem)),
  ];
}

/** Links from a secret. @type {(path: string) => HTMLElement} */
export const pathReview = (path) =>
  div(
    "row",
    reviewLink("Who can access this?", "who-can", { path }),
    reviewLink("Who has used it?", "history", { path }),
  );

/** Links from an entity, group, role or token. @type {(kind: string, id: string) => HTMLElement} */
export const subjectReview = (kind, id) =>
  div(
    "row",
    reviewLink("What can it do?", "what-can", { kind, id }),
    ["entity", "accessor"].includes(kind) && reviewLink("Respond to a leak", "leak/report", { kind, id }),
  );

/** @type {(label: string, question: string, query: Record<string, string>) => HTMLElement} */
const reviewLink = (label, question, query) =>
  requires(
    QUESTIONS[question][1],
    `sys/access/${question}`,
    linkButton(label, href("access", question, query)),
  );
