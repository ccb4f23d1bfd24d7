// Initializing a cluster and unsealing a node.

import { request } from "../lib/api.js";
import { button, confirmed, field, form, input, notice } from "../lib/controls.js";
import { div, download, fill, h } from "../lib/dom.js";
import { go } from "../lib/route.js";
import { text } from "../lib/text.js";
import { header, muted, secretFields } from "../lib/views.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */

const ANONYMOUS = { token: "", namespace: "" };

/** @type {(status: Json) => Content} */
export function initialize(status) {
  const [shares, threshold] = [5, 3].map((value) =>
    input({ type: "number", min: 1, max: 255, value, required: true }),
  );
  const [kind, purpose] = status.recovery_seal
    ? ["recovery", "generate a root token"]
    : ["secret", "unseal a node"];
  const fields = [
    field("Key shares", shares, "Give each share to a different person."),
    field("Threshold", threshold, `The number of shares needed to ${purpose}.`),
  ];
  const page = div(
    "stack",
    header("Initialize the cluster"),
    muted("Do this once, on one node. The other nodes then join it."),
    muted("If you began with conclaved setup, stop this node and run that command again instead."),
    form("Initialize", fields, async () => {
      const body = { [`${kind}_shares`]: +shares.value, [`${kind}_threshold`]: +threshold.value };
      fill(page, keys(await request("POST", "sys/init", { ...ANONYMOUS, body })));
      page.toggleAttribute("data-unsaved", true);
    }),
  );
  return page;
}

/** @type {(result: Json) => Content} */
function keys(result) {
  const shares = [...(result.keys_base64 ?? []), ...(result.recovery_keys_base64 ?? [])];
  return [
    header("Save your keys"),
    notice("warning", "They are shown only once, and cannot be recovered."),
    secretFields({
      "Root token": result.root_token,
      ...Object.fromEntries(shares.map((share, index) => [`Share ${index + 1}`, share])),
    }),
    div(
      "row",
      button("Download keys", () => download("conclave-keys.json", new Blob([text(result)])), "primary"),
      button(
        "Continue",
        async () => (await confirmed("Leave this page", "The keys will not be shown again.")) && go(),
      ),
    ),
  ];
}

/** @type {(status: Json) => Content} */
export function unseal(status) {
  if (status.recovery_seal && !status.migration) {
    return [
      header("This node is sealed"),
      muted(`It is unsealed by its ${status.type} seal. Its log says why that has not happened.`),
      div("row", button("Check again", go)),
    ];
  }
  const key = input({ type: "password", required: true, autofocus: true });
  return [
    header("Unseal this node"),
    h("progress", { max: status.t, value: status.progress, "aria-label": "Shares entered" }),
    muted(`${status.progress} of ${status.t} shares entered`),
    form("Unseal", field("Key share", key), async () => {
      await request("POST", "sys/unseal", { ...ANONYMOUS, body: { key: key.value.trim() } });
      go();
    }),
  ];
}
