// A secret's custom metadata and retention.

import { CAS_MISMATCH, hasCode, read, write } from "../lib/api.js";
import { form } from "../lib/controls.js";
import { DURATION, OPTIONAL, checkbox, grid, line } from "../lib/inputs.js";
import { objectEditor } from "../lib/object-editor.js";
import { duration, toSeconds } from "../lib/text.js";
import { card, saved } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {KvStore} from "./kv-store.js" */

/** @type {(store: KvStore, name: string) => Promise<Content>} */
export async function secretSettings(store, name) {
  const path = store.path("metadata", name);
  const stored = await read(path);
  const expires = toSeconds(stored.delete_version_after);
  const metadata = objectEditor(stored.custom_metadata ?? {}, {
    label: "Custom metadata",
    hint: "Notes such as the owner. They are not masked, and have no history.",
  });
  const inherited = { ...OPTIONAL, placeholder: "As the engine" };
  const kept = line("Versions to keep", {
    ...inherited,
    type: "number",
    min: 0,
    value: stored.max_versions || "",
  });
  const lifetime = line(
    "Delete each version after",
    { ...inherited, ...DURATION, value: expires > 0 && duration(expires) },
    "Such as `90d`.",
  );
  const cas = checkbox("Require check-and-set for every write", stored.cas_required);
  return card(
    form(
      "Save",
      [metadata.element, grid(kept, lifetime), cas.element],
      async () => {
        const response = await write(path, {
          custom_metadata: metadata.value(),
          max_versions: +kept.value(),
          delete_version_after: lifetime.value() || "0s",
          cas_required: cas.value(),
          metadata_cas: stored.current_metadata_version,
        }).catch((error) => {
          throw hasCode(error, CAS_MISMATCH)
            ? new Error("Someone else has changed these settings. Reload the page to see theirs.")
            : error;
        });
        await saved(response, store.link(name));
      },
      { cancel: store.link(name) },
    ),
  );
}
