// The values that a restore or forced promotion lost, which the trash's page lists first.

import { ignore, read, write } from "../lib/api.js";
import { button, destructive, dialog, form, notice } from "../lib/controls.js";
import { div, fill } from "../lib/dom.js";
import { checkbox } from "../lib/inputs.js";
import { requires } from "../lib/permissions.js";
import { badge, muted, saved, secretFields, table } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

/** @type {() => Promise<HTMLElement | false>} */
export async function lostValues() {
  const page = await read("sys/lost-writes/values").catch(ignore(403, 404));
  if (!page?.values.length) return false;
  return div(
    "stack",
    notice(
      "warning",
      "A restore or promotion lost these values. They are kept until you restore or purge them.",
    ),
    table(["Lost value", "Actions"], page.values.map(row)),
    page.next && muted("Further values appear as you restore or purge these."),
  );
}

/** @type {(value: Json) => Content[]} */
function row({ id, path, kind, version }) {
  /** @type {(verb: string) => string} */
  const route = (verb) => `sys/lost-writes/${verb}/${path}`;
  const show = async () => {
    const shown = await read(route("show"), { query: { id } });
    return dialog(path, () => secretFields((version && shown.data) || shown));
  };
  const restore = () => {
    const overwrite = checkbox("Replace the current object, if there is one");
    const merge = checkbox("Apply only the settings that the old cluster alone changed");
    const undelete = checkbox("Restore it although this cluster has deleted it");
    const wider = checkbox("Allow wider access than in the old cluster");
    // The choice appears only when the server has named what is missing.
    const agreement = div("stack slot");
    const effect = version
      ? [muted("It becomes the secret's newest version.")]
      : [merge.element, overwrite.element];
    return dialog(`Restore ${path}`, () =>
      form("Restore", [...effect, undelete.element, agreement], async () => {
        const body = {
          id,
          merge: merge.value(),
          overwrite: overwrite.value(),
          undelete: undelete.value(),
          allow_wider_access: wider.value(),
        };
        const response = await write(route("restore"), body).catch((error) => {
          if (error.message.includes("allow_wider_access")) fill(agreement, wider.element);
          throw error;
        });
        await saved(response, location.hash, "Restored");
      }),
    );
  };
  const purge = async () => saved(await write(route("purge"), { id }), location.hash, "Purged");
  return [
    div("row", path, badge(version ? `version ${version}` : kind)),
    div(
      "row actions",
      requires("read", route("show"), button("Show", show)),
      requires("update", route("restore"), button("Restore", restore)),
      requires(
        "update",
        route("purge"),
        destructive("Purge", `This value of ${path} is removed permanently.`, purge),
      ),
    ),
  ];
}
