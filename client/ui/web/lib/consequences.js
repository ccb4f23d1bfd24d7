// The side effects of a request, which the server describes before it is sent.

import { lookup } from "./api.js";
import { notice } from "./controls.js";
import { sentence } from "./text.js";

/** @import {Json} from "./text.js" */
/** @typedef {{kind: string, message: string, names: string[]}} Consequence */

/** Advice only, so a failure does not stop the request. @type {(operation: string, path: string, data?: Json) => Promise<Consequence[]>} */
export const consequencesOf = (operation, path, data) =>
  lookup("sys/internal/ui/consequences", { operation, path, data }).then(
    ({ consequences }) => consequences,
    () => [],
  );

/** @type {(consequences: Consequence[]) => HTMLElement[]} */
export const consequenceNotices = (consequences) =>
  consequences.map(({ message }) => notice("warning", sentence(message)));
