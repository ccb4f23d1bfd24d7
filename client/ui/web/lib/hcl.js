// Writing and highlighting policies.

import { field } from "./controls.js";
import { div, fill, h } from "./dom.js";

/** Paths and their capabilities. @typedef {[string, string[]][]} Rules */

const TOKEN = /((?:#|\/\/).*|\/\*[^]*?\*\/|"(?:[^"\\\n]|\\.)*"|\b[a-z_]+\b)/;

/** @type {(rules: Rules) => string} */
export const policyText = (rules) =>
  rules
    .map(
      ([path, capabilities]) =>
        `path ${JSON.stringify(path)} {\n  capabilities = ["${capabilities.join('", "')}"]\n}\n`,
    )
    .join("\n");

/** @type {(token: string) => string} */
function kind(token) {
  if (/^"(deny|sudo)"$/.test(token)) return "bad";
  if (token.startsWith('"')) return "good";
  return /^[#/]/.test(token) ? "comment" : "info";
}

/** One element per line, which the style sheet numbers. @type {(source: string) => HTMLElement} */
export function highlighted(source) {
  const element = h("pre", { class: "source" }, div(""));
  source.split(TOKEN).forEach((token, index) =>
    token.split("\n").forEach((part, line) => {
      if (line) element.append(div(""));
      element.lastElementChild?.append(index % 2 ? h("span", { class: kind(token) }, part) : part);
    }),
  );
  return element;
}

/** Lays a transparent `control` over its highlighted text, so that editing stays native. @type {(label: string, control: HTMLTextAreaElement) => HTMLElement} */
export function codeField(label, control) {
  const [element, backdrop] = [
    field(label, control),
    h("div", { "aria-hidden": "true" }, highlighted(control.value)),
  ];
  control.addEventListener("input", () => fill(backdrop, highlighted(control.value)));
  element.append(div("editor", backdrop, control));
  return element;
}
