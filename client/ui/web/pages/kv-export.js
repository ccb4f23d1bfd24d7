// Exporting a secret as a `.env` file.

import { read } from "../lib/api.js";
import { button, confirmed, dialog, form, notice } from "../lib/controls.js";
import { download } from "../lib/dom.js";
import { formatEnv } from "../lib/dotenv.js";
import { hasReferences, resolveReferences } from "../lib/references.js";
import { muted } from "../lib/views.js";
import { KvStore, isKv } from "./kv-store.js";

/** @import {Json} from "../lib/text.js" */

/** `data` is the secret at `path`. @type {(path: string, data: Json) => Promise<void>} */
export async function exportEnv(path, data) {
  /** @type {Json} */
  const chosen = hasReferences(data) ? await offerToResolve(path, data) : { data };
  if (!chosen) return;
  const { content, shellOnly } = formatEnv(chosen.data);
  download(`${path.split("/").pop()}.env`, new Blob([content]));
  if (shellOnly.length)
    dialog("Exported", () =>
      notice(
        "warning",
        `A shell reads these values correctly, but dotenv libraries may not: ${shellOnly.join(", ")}`,
      ),
    );
}

/** @type {(path: string, data: Json) => Promise<unknown>} */
const offerToResolve = (path, data) =>
  dialog("Export .env", (close) =>
    form(
      "Resolve references",
      muted("Some values refer to other values. You confirm each other secret before it is read."),
      async () => close({ data: await resolveReferences(path, data, readTarget) }),
      { beside: button("Export as stored", () => close({ data })) },
    ),
  );

/** Asks first, because a writer of a secret can add a reference to any other. @type {(path: string) => Promise<Json>} */
async function readTarget(path) {
  if (!(await confirmed("Read it", `The file will contain values of ${path}, read with your access.`)))
    throw new Error(`Not exported, because a value refers to ${path}.`);
  try {
    const mount = await read(`sys/internal/ui/mounts/${path}`);
    if (!isKv(mount) || mount.type.endsWith("cubbyhole")) throw new Error("it is not a key-value secret");
    return (await new KvStore(mount.path, mount).get(path.slice(mount.path.length))).data;
  } catch (cause) {
    throw new Error(`Cannot read ${path}: ${/** @type {Error} */ (cause).message}`, { cause });
  }
}
