// Labelled inputs for names, choices, durations and PEM.

import { button, field, input, select, textarea } from "./controls.js";
import { div, fill, h } from "./dom.js";
import { randomId } from "./text.js";

/** @import {Attributes} from "./controls.js" */
/** @import {Names} from "./names.js" */
/** @template T @typedef {{element: HTMLElement, value: () => T}} Input */

const SUGGESTIONS_MAX = 50;
const FILE_BYTES_MAX = 2 ** 20;

export const OPTIONAL = { required: false };
export const DURATION = {
  pattern: "\\s*-?(\\d+|([\\d.]+(ms|s|m|h|d))+)\\s*",
  title: "A duration such as 30m, 12h or 7d",
};
export const NAME = {
  pattern: "\\w([\\w.\\-]*\\w)?",
  title: "Letters and digits, with - _ or . between them",
};

/** One required line. Spaces around it are dropped, except in a password. @type {(label: string, attributes?: Attributes, hint?: string, suggestions?: string[]) => Input<string>} */
export function line(label, attributes, hint, suggestions) {
  const isSecret = attributes?.type === "password";
  const control = input({ required: true, ...(isSecret && { autocomplete: "new-password" }), ...attributes });
  return {
    element: field(label, control, hint, suggestions),
    value: () => (isSecret ? control.value : control.value.trim()),
  };
}

/** @type {(label: string, options: Parameters<typeof select>[0], chosen?: string, hint?: string) => Input<string>} */
export function dropdown(label, options, chosen, hint) {
  const control = select(options, chosen);
  return { element: field(label, control, hint), value: () => control.value };
}

/** @type {(label: string, checked?: boolean) => Input<boolean>} */
export function checkbox(label, checked = false) {
  const control = h("input", { type: "checkbox", checked });
  return { element: h("label", { class: "check" }, control, label), value: () => control.checked };
}

/** Radio buttons as cards. @type {(legend: string, options: Record<string, {label: string, about?: string}>, chosen?: string) => Input<string>} */
export function cards(legend, options, chosen = Object.keys(options)[0]) {
  const name = randomId();
  const labels = Object.entries(options).map(([value, { label, about }]) =>
    h(
      "label",
      { class: "tile" },
      h("input", {
        type: "radio",
        name,
        value,
        checked: value === chosen,
        "aria-label": label,
        "aria-description": about,
      }),
      div("", h("b", {}, label), about && h("small", {}, about)),
    ),
  );
  const element = h("fieldset", {}, h("legend", {}, legend), div("tiles", labels));
  return { element, value: () => element.querySelector(":checked")?.getAttribute("value") ?? "" };
}

/** The part of a form that depends on a choice. @type {<T extends {element: HTMLElement}>(choice: Input<string>, build: (value: string) => T) => {element: HTMLElement, current: () => T}} */
export function depending(choice, build) {
  let current = build(choice.value());
  const element = div("contents", current.element);
  choice.element.addEventListener("change", () => fill(element, (current = build(choice.value())).element));
  return { element, current: () => current };
}

/** Inputs side by side. @type {(...inputs: {element: HTMLElement}[]) => HTMLElement} */
export const grid = (...inputs) =>
  div(
    "fields slot",
    inputs.map(({ element }) => element),
  );

/** Text that can also be loaded from a file. @type {(label: string, attributes?: Attributes, hint?: string, initial?: string) => Input<string>} */
export function fileText(label, attributes, hint, initial) {
  const control = textarea(initial, { placeholder: "-----BEGIN …", ...attributes });
  control.classList.add("block");
  const [file, message] = [h("input", { type: "file", hidden: true }), h("small", { class: "flag slot" })];
  file.onchange = async () => {
    const chosen = file.files?.[0];
    if (!chosen) return;
    if (chosen.size > FILE_BYTES_MAX) return fill(message, "The file is larger than 1 MiB.");
    const bytes = new Uint8Array(await chosen.arrayBuffer());
    // Windows PowerShell writes UTF-16, with a byte order mark.
    const encoding = { 0xff: "utf-16le", 0xfe: "utf-16be" }[bytes[0]] ?? "utf-8";
    try {
      control.value = new TextDecoder(encoding, { fatal: true }).decode(bytes);
      fill(message);
      control.dispatchEvent(new Event("input", { bubbles: true }));
    } catch {
      fill(message, "The file is not UTF-8 or UTF-16 text.");
    }
  };
  const element = field(label, control, hint);
  element.append(
    message,
    file,
    button("Load file", () => file.click(), "quiet corner"),
  );
  return { element, value: () => control.value };
}

/** Splits at the commas outside double quotes. @type {(typed: string) => string[]} */
const entries = (typed) =>
  (typed.match(/("[^"]*"|[^,])+/g) ?? []).map((entry) => entry.trim().replace(/^"(.*)"$/, "$1"));

/** Chooses several objects by name, and flags those that do not exist. @type {(label: string, names: Names, initial?: string[], hint?: string) => Input<string[]>} */
export function picker(label, names, initial = [], hint) {
  const chosen = new Set(initial);
  const values = new Map([...(names ?? [])].map(([value, name]) => [name, value]));
  const options = h("datalist", { id: `list-${randomId()}` });
  const control = input({
    list: options.id,
    placeholder: names ? "Type or choose a name" : 'one, two, "with, comma"',
  });
  const [chips, flag] = [div("contents"), h("small", { class: "flag slot", role: "status" })];
  /** Text that is still in the input counts too. @type {() => string[]} */
  function value() {
    const typed = values.has(control.value) ? [control.value] : entries(control.value);
    return [...new Set([...chosen, ...typed.filter(Boolean).map((name) => values.get(name) ?? name)])];
  }
  /** @type {(one: string) => boolean} */
  const isUnknown = (one) => Boolean(names && !names.has(one) && !one.includes("*"));
  /** @type {(one: string) => HTMLElement} */
  function chip(one) {
    const name = names?.get(one) ?? one;
    const remove = button("×", () => {
      chosen.delete(one);
      control.dispatchEvent(new InputEvent("input", { bubbles: true }));
      control.focus();
    });
    remove.ariaLabel = `Remove ${name}`;
    return h("span", { class: `badge ${isUnknown(one) ? "warning" : "info"}` }, name, remove);
  }
  /** @type {(commit: boolean) => void} */
  function update(commit) {
    if (commit) {
      for (const one of value()) chosen.add(one);
      control.value = "";
    }
    const [unknown, typed] = [value().filter(isUnknown), control.value.trim().toLowerCase()];
    const matches = [...values].filter(
      ([name, one]) => !chosen.has(one) && name.toLowerCase().includes(typed),
    );
    fill(chips, [...chosen].map(chip));
    fill(flag, unknown.length > 0 && `Not found: ${unknown.join(", ")}`);
    fill(
      options,
      matches.slice(0, SUGGESTIONS_MAX).map(([value]) => h("option", { value })),
    );
  }
  control.oninput = (event) => {
    const isSuggestion = !(event instanceof InputEvent) || event.inputType === "insertReplacementText";
    update(isSuggestion || /^([^"]|"[^"]*")*,$/.test(control.value));
  };
  control.onkeydown = (event) => {
    if (event.key !== "Enter" || !control.value) return;
    event.preventDefault();
    update(true);
  };
  update(false);
  const element = field(label, control, hint);
  element.firstChild?.after(div("picker", chips, control, options), flag);
  return { element, value };
}

/** Chooses one object: from a menu if there are few, and otherwise by typing. @type {(label: string, names: Names, initial?: string, hint?: string, required?: boolean) => Input<string>} */
export function pickOne(label, names, initial = "", hint, required = true) {
  if (names?.size && names.size <= SUGGESTIONS_MAX) {
    const chosen = initial || (required && names.size === 1 ? [...names.keys()][0] : "");
    const control = select(
      { [chosen]: chosen, "": required ? "Choose…" : "Not set", ...Object.fromEntries(names) },
      chosen,
    );
    control.required = required;
    return { element: field(label, control, hint), value: () => control.value };
  }
  const typed = line(label, { required, value: names?.get(initial) ?? initial }, hint, [
    ...(names?.values() ?? []),
  ]);
  return {
    ...typed,
    value: () => [...(names ?? [])].find(([, name]) => name === typed.value())?.[0] ?? typed.value(),
  };
}

/** A placeholder for inputs that are not needed. @type {Input<undefined>} */
export const NO_INPUT = { element: div("slot"), value: () => undefined };
