// A secret's history: authors, differences, restore and removal.

import { read, remove, write } from "../lib/api.js";
import { button, confirmed, destructive, dialog } from "../lib/controls.js";
import { div } from "../lib/dom.js";
import { requires } from "../lib/permissions.js";
import { go } from "../lib/route.js";
import { time } from "../lib/text.js";
import { RESTORABLE, badge, deleted, entry, masked, muted, table } from "../lib/views.js";

/** @import {Json} from "../lib/text.js" */

/** @type {(store: import("./kv-store.js").KvStore, name: string) => Promise<HTMLElement>} */
export async function versions(store, name) {
  const { versions, current_version } = await read(store.path("metadata", name));
  const numbers = Object.keys(versions).reverse();
  /** @type {(number: string) => boolean} */
  const isLive = (number) =>
    !versions[number].destroyed && !(Date.parse(versions[number].deletion_time) <= Date.now());
  /** @type {(verb: string, number: string) => Promise<void>} */
  const change = (verb, number) =>
    write(store.path(verb, name), { versions: [+number] }).then((response) =>
      response.warnings?.length ? deleted(response) : go(),
    );
  /** @type {(number: string) => Promise<unknown>} */
  async function compare(number) {
    const previous = numbers.find((other) => +other < +number && isLive(other));
    const [before, after] = await Promise.all([
      previous ? store.get(name, previous) : undefined,
      store.get(name, number),
    ]);
    return dialog(previous ? `From version ${previous} to ${number}` : `Version ${number}`, () =>
      difference(before?.data ?? {}, after.data ?? {}),
    );
  }
  /** @type {(number: string) => Promise<void>} */
  async function restore(number) {
    if (!(await confirmed("Restore", `The content of version ${number} becomes the latest version.`))) return;
    await store.put(name, (await store.get(name, number)).data, current_version);
    go(store.link(name));
  }
  const rows = numbers.map((number) => {
    const { created_time, created_by, destroyed } = versions[number];
    const [live, current] = [isLive(number), +number === current_version];
    const status = live
      ? current && badge("current", "good")
      : badge(destroyed ? "destroyed" : "deleted", "bad");
    return [
      div("row", entry(`Version ${number}`, store.link(name, { version: number })), status),
      time(created_time),
      created_by?.actor,
      !destroyed &&
        div(
          "row",
          live
            ? button("Changes", () => compare(number))
            : requires(
                "update",
                store.path("undelete", name),
                button("Undelete", () => change("undelete", number)),
              ),
          live &&
            !current &&
            requires(
              "update",
              store.path("data", name),
              button("Restore", () => restore(number)),
            ),
          requires(
            "update",
            store.path("destroy", name),
            destructive("Destroy", `The data of version ${number} is removed permanently.`, () =>
              change("destroy", number),
            ),
          ),
        ),
    ];
  });
  const purge = destructive(
    "Delete all versions",
    `${name} and its history are removed. ${RESTORABLE}`,
    async () => {
      const response = await remove(store.path("metadata", name));
      await deleted(response, store.link(name.replace(/[^/]*$/, "")));
    },
  );
  return div(
    "stack",
    table(["Version", "Written", "Author", "Actions"], rows),
    div("row", requires("delete", store.path("metadata", name), purge)),
  );
}

/** @type {(before: Json, after: Json) => string[]} */
export const changedKeys = (before, after) =>
  Object.keys({ ...before, ...after }).filter(
    (key) => JSON.stringify(before[key]) !== JSON.stringify(after[key]),
  );

/** @type {(before: Json, after: Json, labels?: string[]) => HTMLElement} */
export function difference(before, after, labels = ["Before", "After"]) {
  const rows = changedKeys(before, after).map((key) => {
    const [old, now] = [before, after].map((data) => Object.hasOwn(data, key) && masked(data[key]));
    const kind =
      old && now ? badge("changed", "warning") : now ? badge("added", "good") : badge("removed", "bad");
    return [div("row", key, kind), old, now];
  });
  return rows.length ? table(["Key", ...labels], rows) : muted("No field differs.");
}
