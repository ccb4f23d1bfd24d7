// The inputs with which people choose a password and enroll a second factor.

import { div, h } from "../lib/dom.js";
import { line } from "../lib/inputs.js";
import { copyable, muted } from "../lib/views.js";

/** @import {Input} from "../lib/inputs.js" */

/** @type {(minimum: number) => Input<string>} */
export function newPassword(minimum) {
  const first = line(
    "New password",
    { type: "password", minlength: minimum },
    `At least ${minimum} characters. A few unrelated words work well.`,
  );
  const second = line("Repeat the password", { type: "password" });
  return {
    element: div("stack", first.element, second.element),
    value() {
      if (first.value() !== second.value()) throw new Error("The two passwords differ.");
      return first.value();
    },
  };
}

/** @type {(label: string) => Input<string>} */
export function codeInput(label) {
  const { element, value } = line(label, { inputmode: "numeric", autocomplete: "one-time-code" });
  return { element, value: () => value().replaceAll(" ", "") };
}

/** @type {(key: {secret: string, barcode: string}) => Promise<Input<{totp_secret: string, totp_code: string}>>} */
export async function enrollment({ secret, barcode }) {
  const code = codeInput("Code from the app");
  const steps = div(
    "stack tight",
    muted("Scan this with an authenticator app, or type its key:"),
    copyable(secret),
  );
  return {
    element: div("stack", div("enrollment", barcode && (await qrCode(barcode)), steps), code.element),
    value: () => ({ totp_secret: secret, totp_code: code.value() }),
  };
}

/** A canvas, because the content security policy forbids `data:` images. @type {(png: string) => Promise<HTMLElement>} */
async function qrCode(png) {
  const image = await createImageBitmap(new Blob([Uint8Array.from(atob(png), (one) => one.charCodeAt(0))]));
  const canvas = h("canvas", {
    width: image.width,
    height: image.height,
    role: "img",
    "aria-label": "QR code",
  });
  canvas.getContext("2d")?.drawImage(image, 0, 0);
  return canvas;
}
