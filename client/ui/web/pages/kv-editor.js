// Editing a secret as fields or as JSON, without overwriting another writer.

import { ignore } from "../lib/api.js";
import { button, field, form, input, notice, textarea, toast } from "../lib/controls.js";
import { div, fill } from "../lib/dom.js";
import { go } from "../lib/route.js";
import { parseField, text } from "../lib/text.js";
import { card } from "../lib/views.js";
import { changedKeys, difference } from "./kv-versions.js";

/** @import {Json} from "../lib/text.js" */
/** @import {KvStore, Secret} from "./kv-store.js" */
/** @typedef {(data: Json) => {element: HTMLElement, value: () => Json}} Mode */

/** Without `existing`, `name` is the folder of a new secret. @type {(store: KvStore, name: string, existing?: Secret) => HTMLElement} */
export function editor(store, name, existing) {
  let base = existing ?? { data: null, version: 0 };
  let mode = asFields;
  let draft = mode(base.data ?? {});
  const path = input({ value: name, required: true, autofocus: true });
  const [body, conflict] = [div("", draft.element), div("stack slot")];
  /** @type {(next: Mode, data: Json) => void} */
  function show(next, data) {
    mode = next;
    draft = mode(data);
    fill(body, draft.element);
    fill(toggle, mode === asJson ? "Edit as fields" : "Edit as JSON");
  }
  const toggle = button(
    "Edit as JSON",
    () => show(mode === asJson ? asFields : asJson, draft.value()),
    "quiet",
  );

  /** Applies this edit on top of the other writer's. @type {(latest: Secret) => void} */
  function rebase(latest) {
    if (!existing) throw new Error("A secret already exists at this path. Choose another path.");
    const [before, mine, theirs] = [base.data ?? {}, draft.value(), latest.data ?? {}];
    const merged = new Map(Object.entries(latest.data ?? before));
    for (const key of changedKeys(before, mine)) {
      if (Object.hasOwn(mine, key)) merged.set(key, mine[key]);
      else merged.delete(key);
    }
    show(mode, Object.fromEntries(merged));
    fill(
      conflict,
      notice(
        "warning",
        "Not saved: someone else made the changes below while you were editing. The form now has your changes on top of theirs. Review it and save again.",
      ),
      difference(before, theirs),
    );
    base = latest;
  }

  /** @type {() => Promise<void>} */
  async function save() {
    const [target, data] = [existing ? name : path.value.trim(), draft.value()];
    if (target.endsWith("/")) throw new Error("Add the secret's name after the last slash.");
    // Version 1 has no check-and-set, so this comparison is the best available check.
    const latest = store.versioned ? undefined : await store.get(target).catch(ignore(403));
    if (latest && text(latest.data) !== text(base.data)) return rebase(latest);
    try {
      await store.put(target, data, base.version);
    } catch (error) {
      if (/check-and-set/.test(`${error}`)) return rebase(await store.get(target));
      throw error;
    }
    toast("Secret saved");
    go(store.link(target));
  }
  return card(
    form("Save", [!existing && field("Path", path), div("row end", toggle), body, conflict], save, {
      cancel: store.link(name),
    }),
  );
}

/** @type {Mode} */
function asJson(data) {
  const source = textarea(text(data), { class: "code", "aria-label": "JSON" });
  return {
    element: source,
    value() {
      if (!source.value.trim().startsWith("{")) throw new Error("The secret must be a JSON object.");
      return parseField("The secret", source.value);
    },
  };
}

/** @type {Mode} */
function asFields(data) {
  /** @type {Set<() => [string, Json]>} */
  const readers = new Set();
  const rows = div("stack tight");
  /** @type {(name: string, value: Json) => HTMLElement} */
  function add(name, value) {
    const key = input({ value: name, placeholder: "Key", "aria-label": "Key" });
    const content = textarea(text(value), { class: "masked", placeholder: "Value", "aria-label": "Value" });
    // Controls normalize line breaks, so an untouched one returns the original.
    const [initialKey, initial] = [key.value, content.value];
    /** @type {() => Json} */
    const edited = () =>
      typeof value === "string" ? content.value : parseField(`The value of ${key.value}`, content.value);
    /** @type {() => [string, Json]} */
    const reader = () => [
      key.value === initialKey ? name : key.value.trim(),
      content.value === initial ? value : edited(),
    ];
    const row = div(
      "pair",
      key,
      content,
      button(
        "Remove",
        () => {
          row.dispatchEvent(new Event("input", { bubbles: true }));
          readers.delete(reader);
          row.remove();
        },
        "quiet",
      ),
    );
    readers.add(reader);
    rows.append(row);
    return key;
  }
  for (const [name, value] of Object.entries(data)) add(name, value);
  if (!readers.size) add("", "");
  return {
    element: div(
      "stack tight",
      rows,
      div(
        "row",
        button("Add field", () => add("", "").focus(), "quiet"),
      ),
    ),
    value() {
      const result = new Map();
      for (const [key, value] of [...readers].map((reader) => reader())) {
        if (!key && value === "") continue;
        if (!key && !("" in data)) throw new Error("A value has no key.");
        if (result.has(key)) throw new Error(`The key ${key} appears twice.`);
        result.set(key, value);
      }
      return Object.fromEntries(result);
    },
  };
}
