// A policy's history: authors, differences, and the way back.

import { read } from "../lib/api.js";
import { button, dialog, linkButton } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { POLICIES } from "../lib/names.js";
import { requires } from "../lib/permissions.js";
import { href } from "../lib/route.js";
import { time } from "../lib/text.js";
import { badge, muted, table } from "../lib/views.js";

/** @import {Json} from "../lib/text.js" */

/** @type {(name: string) => Promise<HTMLElement>} */
export async function policyVersions(name) {
  /** @type {{versions: Json[], current_version: number}} */
  const { versions, current_version } = await read(`sys/policies/versions/${name}`);
  const path = `sys/policies/diff/${name}`;
  /** @type {(from: number, to: number) => Promise<unknown>} */
  async function compare(from, to) {
    /** @type {{diff: string}} */
    const { diff } = await read(path, { query: { from: `${from}`, to: `${to}` } });
    const lines = diff
      .split("\n")
      .map((line) => h("span", { class: { "+": "good", "-": "bad" }[line[0]] }, line));
    return dialog(from ? `From version ${from} to ${to}` : `Version ${to}`, () =>
      diff ? div("snippet", h("code", {}, lines)) : muted("The rules are the same."),
    );
  }
  return table(
    ["Version", "Written", "Author", "Actions"],
    versions.map(({ version, modified, author }, index) => [
      div("row", `Version ${version}`, version === current_version && badge("current", "good")),
      modified && time(modified),
      author,
      div(
        "row",
        requires(
          "read",
          path,
          button("Changes", () => compare(versions[index + 1]?.version ?? 0, version)),
        ),
        version !== current_version &&
          requires(
            "update",
            `${POLICIES}/${name}`,
            linkButton("Restore", href("policies", name, { version })),
          ),
      ),
    ]),
  );
}
