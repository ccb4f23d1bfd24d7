// Editing a secret as fields or as JSON, without overwriting another writer.

import { CAS_MISMATCH, hasCode, ignore } from "../lib/api.js";
import { button, confirmed, dialog, field, form, input, notice, toast } from "../lib/controls.js";
import { div, fill } from "../lib/dom.js";
import { keysWithVariables, parseImport } from "../lib/imports.js";
import { fileText } from "../lib/inputs.js";
import { objectEditor } from "../lib/object-editor.js";
import { go } from "../lib/route.js";
import { text } from "../lib/text.js";
import { card } from "../lib/views.js";
import { changedKeys, difference } from "./kv-versions.js";

/** @import {Json} from "../lib/text.js" */
/** @import {KvStore, Secret} from "./kv-store.js" */

/** Without `existing`, `name` is the folder of a new secret. @type {(store: KvStore, name: string, existing?: Secret) => HTMLElement} */
export function editor(store, name, existing) {
  let base = existing ?? { data: null, version: 0 };
  const draft = objectEditor(base.data ?? {}, { label: "Content", secret: true });
  const path = input({ value: name, required: true, autofocus: true });
  path.setSelectionRange(name.length, name.length);
  const conflict = div("stack slot");
  const upload = div(
    "row",
    button("Import .env or JSON", () => importEnv(draft)),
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
    draft.set(Object.fromEntries(merged));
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
    const removed = Object.keys(base.data ?? {}).filter((key) => !Object.hasOwn(data, key));
    const recovery = store.versioned
      ? "The previous version keeps them."
      : "This engine keeps no previous version.";
    if (
      removed.length &&
      !(await confirmed("Remove keys", `Saving removes ${removed.join(", ")}. ${recovery}`))
    )
      return;
    // Version 1 has no check-and-set, so this comparison is the best available check.
    const latest = store.versioned ? undefined : await store.get(target).catch(ignore(403));
    if (latest && text(latest.data) !== text(base.data)) return rebase(latest);
    try {
      await store.put(target, data, base.version);
    } catch (error) {
      if (hasCode(error, CAS_MISMATCH)) return rebase(await store.get(target));
      throw error;
    }
    toast("Secret saved");
    go(store.link(target));
  }
  return card(
    form("Save", [!existing && field("Path", path), draft.element, upload, conflict], save, {
      cancel: store.link(name),
    }),
  );
}

/** Adds a file's variables to the form, where the user reviews them. @type {(draft: ReturnType<typeof objectEditor>) => Promise<unknown>} */
function importEnv(draft) {
  const source = fileText(
    "Variables",
    { required: true, placeholder: "NAME=value" },
    "A `.env` file, a JSON object, or a Kubernetes Secret as JSON. Nothing is stored until you save.",
  );
  const preview = div("stack tight slot");
  source.element.oninput = () => {
    try {
      fill(preview, importPreview(draft.value(), parseImport(source.value())));
    } catch {
      // The text may be incomplete. Submitting it shows the error.
      fill(preview);
    }
  };
  return dialog("Import", (close) =>
    form("Import", [source.element, preview], () => {
      const imported = parseImport(source.value());
      if (!Object.keys(imported).length) throw new Error("The text has no variables.");
      draft.set({ ...draft.value(), ...imported });
      draft.element.dispatchEvent(new Event("input", { bubbles: true }));
      close();
    }),
  );
}

/** @type {(current: Json, imported: Json) => HTMLElement[]} */
function importPreview(current, imported) {
  const changed = changedKeys(current, { ...current, ...imported });
  /** @type {["info" | "warning", string, string[]][]} */
  const groups = [
    ["info", "Adds", changed.filter((key) => !Object.hasOwn(current, key))],
    ["warning", "Replaces", changed.filter((key) => Object.hasOwn(current, key))],
    [
      "warning",
      "${NAME} is stored as text. To refer to another key, write ${ref:#NAME} in",
      keysWithVariables(imported),
    ],
  ];
  return groups
    .filter(([, , keys]) => keys.length)
    .map(([tone, label, keys]) => notice(tone, `${label} ${keys.join(", ")}`));
}
