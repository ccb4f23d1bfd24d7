// Who has used a path, and when each role, user or key was last used.

import { ignore, mounts, read } from "../lib/api.js";
import { notice } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { dropdown, grid, line } from "../lib/inputs.js";
import { ENTITIES, namesAt, pageOf } from "../lib/names.js";
import { href } from "../lib/route.js";
import { time } from "../lib/text.js";
import { badge, empty, entry, filtered, muted, queryForm } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */

const ENTRIES_MAX = 1000;
const ROWS_MAX = 50_000;
const PERIODS = {
  "": "All that is recorded",
  "1h": "The last hour",
  "24h": "The last day",
  "7d": "The last 7 days",
  "30d": "The last 30 days",
};

/** What the history covers, and what it lacks. @type {(response: Json) => HTMLElement} */
export function coverage({ window: { recording, from, to, gaps }, truncated }) {
  const missing = gaps.map(
    (/** @type {Json} */ gap) =>
      `\n${time(gap.from)} to ${gap.to ? time(gap.to) : "now"}: ${gap.reason.replace("_", " ")}${gap.node ? ` (${gap.node})` : ""}`,
  );
  return div(
    "stack tight",
    !recording && notice("warning", "Access history is not being recorded."),
    from && muted(`Covers ${time(from)} to ${time(to)}.`),
    missing.length > 0 &&
      notice("warning", "Accesses in these periods may be missing. The audit log has them.", missing),
    truncated && notice("warning", "There are more results than are shown. Narrow the search."),
  );
}

/**
 * Adds further pages to `data`, until they end or a list has `limit` rows.
 * @type {(data: Json, fetch: (after: string) => Promise<Json>, limit?: number) => Promise<Json>}
 */
export async function allPages(data, fetch, limit = ROWS_MAX) {
  const lists = Object.keys(data).filter((name) => Array.isArray(data[name]));
  while (data.next && lists.every((list) => data[list].length < limit)) {
    const page = await fetch(data.next);
    // A node of version 0.2.0 ignores the cursor.
    if (page.next === undefined) break;
    for (const list of lists) {
      // A row that changed between pages is returned again.
      const rows = [...data[list], ...page[list]];
      page[list] = [...new Map(rows.map((row) => [row.id ? row.id + row.path : row, row])).values()];
    }
    data = { ...page, window: data.window.complete ? page.window : data.window };
  }
  return data;
}

/** @type {(route: string, query: Record<string, string>) => Promise<Json>} */
const entriesOf = async (route, query) =>
  allPages(await read(route, { query }), (after) => read(route, { query: { ...query, after } }), ENTRIES_MAX);

/** A path without history may be a folder that lacks its slash. @type {(path: string, since: string) => Promise<Json>} */
async function historyOf(path, since) {
  const data = await entriesOf("sys/access/history", { path, ...(since && { since }) });
  if (data.entries.length || path.endsWith("/")) return data;
  return (await historyOf(`${path}/`, since).catch(ignore(400, 403))) ?? data;
}

/** @type {Page} */
export async function accessHistory({ query }) {
  const path = line(
    "Path",
    { value: query.path, autofocus: true, placeholder: "secret/shop/" },
    "A secret, folder, role or key.",
  );
  const [since, people] = [dropdown("Period", PERIODS), await namesAt(ENTITIES)];
  /** @type {(one: Json) => string} */
  const who = (one) => people?.get(one.entity_id) ?? (one.display_name || one.entity_name || one.accessor);
  /** @type {(one: Json) => Content[]} */
  const row = (one) => [
    one.entity_id || one.accessor
      ? entry(who(one), (one.entity_id && pageOf(ENTITIES, one.entity_id)) || href("tokens", one.accessor))
      : who(one),
    one.path,
    badge(one.version ? `${one.action} version ${one.version}` : one.action),
    one.count.toLocaleString(),
    time(one.first_time),
    time(one.last_time),
  ];
  return queryForm(
    "Show",
    grid(path, since),
    async () => {
      const data = await historyOf(path.value(), since.value());
      return [
        coverage(data),
        data.entries.length
          ? filtered(
              data.entries,
              ["Who", "Path", "Action", "Times", "First", "Last"],
              row,
              [],
              (one) => `${who(one)} ${one.path} ${one.action}`,
            )
          : unused(),
      ];
    },
    query.path,
  );
}

/** @type {Page} */
export async function lastUse() {
  const { auth, secret } = await mounts();
  const path = line(
    "Path",
    { autofocus: true, placeholder: "auth/approle/" },
    "An auth method or engine, or a path in one.",
    [...Object.keys(auth).map((one) => `auth/${one}`), ...Object.keys(secret)],
  );
  return queryForm("Show", path.element, async () => {
    /** @type {{entries: Json[]}} */
    const data = await entriesOf("sys/access/last-use", { path: path.value() });
    return [
      coverage(data),
      data.entries.length
        ? filtered(
            data.entries,
            ["Path", "Last used"],
            (one) => [one.path, time(one.last_time)],
            [],
            (one) => one.path,
          )
        : unused(),
    ];
  });
}

/** @type {() => HTMLElement} */
const unused = () => empty("No recorded use", "The history has nothing for this path and period.");
