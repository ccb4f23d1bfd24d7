// The versions of a transit key.

import { h } from "../lib/dom.js";
import { time } from "../lib/text.js";
import { details, file, filtered } from "../lib/views.js";

/** @import {Design} from "./engine.js" */

/** @type {Design} */
export const TRANSIT = {
  records: {
    keys: async ({ keys, type, latest_version, auto_rotate_period, ...settings }) => [
      details({ type, latest_version, auto_rotate_period }),
      h("details", {}, h("summary", {}, "All settings"), details(settings)),
      // A version of a symmetric key is only its time of creation, in seconds.
      filtered(Object.keys(keys ?? {}).reverse(), ["Version", "Created", "Public key"], (version) => [
        version,
        time(keys[version].creation_time ?? keys[version] * 1000),
        keys[version].public_key && file(`${settings.name}-${version}.pub`, keys[version].public_key),
      ]),
    ],
  },
};
