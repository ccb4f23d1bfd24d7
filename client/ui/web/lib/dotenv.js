// `.env` files, as `conclave kv import` and `kv export` read and write them. Nothing is expanded.

import { shellQuote } from "./text.js";

const BLANKS = /^(?:\s|#[^\n]*)*/;
const NAME = /^(?:export[ \t]+)?('?)([\p{L}\p{N}_.-]+)\1[ \t]*(?:=|:(?=[ \t]))/u;
const SHELL_PART = /'([^']*)'|"((?:[^"\\]|\\[^])*)"|\\'/g;
const LINE_END = /(?=[ \t\r]*(?:#|\n|$))/;

/** @type {(text: string, escapes: RegExp) => string} */
const unescape = (text, escapes) =>
  text.replace(escapes, (_, /** @type {string} */ one) => ({ n: "\n", r: "\r", t: "\t" })[one] ?? one);

/** The quoting of shells, python-dotenv and Node's dotenv. The first that fits applies. @type {[RegExp, (inside: string) => string][]} */
const QUOTINGS = [
  [
    RegExp(`(?=['"])((?:${SHELL_PART.source})+)`),
    (parts) =>
      parts.replace(SHELL_PART, (_, single, double) => single ?? unescape(double ?? "'", /\\([nrt"\\$`])/g)),
  ],
  [/'((?:[^'\\]|\\[^])*)'/, (inside) => unescape(inside, /\\(['\\])/g)],
  [/`([^`]*)`/, String],
  [/'(.*?)'/, String],
  [/"(.*?)"/, (inside) => unescape(inside, /\\([nr])/g)],
];

/** An error names the line, and never quotes it. @type {(source: string) => Record<string, string>} */
export function parseEnv(source) {
  const assignments = [];
  for (let rest = source; (rest = rest.replace(BLANKS, ""));) {
    const name = NAME.exec(rest);
    const found = name && readValue(rest.slice(name[0].length));
    if (!found) {
      const line = source.slice(0, -rest.length).split("\n").length;
      throw new Error(
        `Line ${line}: ${name ? "the closing quote is missing, or text follows it" : "expected NAME=VALUE"}.`,
      );
    }
    assignments.push([name[2], found.value]);
    rest = rest.slice(name[0].length + found.length);
  }
  return Object.fromEntries(assignments);
}

/** @type {(rest: string) => {value: string, length: number} | undefined} */
function readValue(rest) {
  for (const [pattern, decode] of QUOTINGS) {
    const match = RegExp(`^[ \\t]*${pattern.source}${LINE_END.source}`).exec(rest);
    if (match) return { value: decode(match[1]), length: match[0].length };
  }
  const [line] = rest.split("\n", 1);
  return /^\s*['"]/.test(line) ? undefined : { value: line.split(/[ \t]#/)[0].trim(), length: line.length };
}

/** `shellOnly` names the values that a shell reads correctly, but dotenv libraries may not. @type {(data: Record<string, unknown>) => {content: string, shellOnly: string[]}} */
export function formatEnv(data) {
  /** @type {string[]} */
  const shellOnly = [];
  const lines = Object.entries(data).map(([name, field]) => {
    const value = typeof field === "string" ? field : JSON.stringify(field);
    if (!/^[a-z_]\w*$/i.test(name)) throw new Error(`"${name}" is not a valid variable name.`);
    if (value.includes("\0")) throw new Error(`${name} contains a NUL byte, which a variable cannot hold.`);
    if (value.includes("'") && !/["`$\\\r]/.test(value)) return `${name}="${value}"\n`;
    if (/['\r]|\$\{|\\(\\|$)/.test(value)) shellOnly.push(name);
    return `${name}=${shellQuote(value)}\n`;
  });
  return { content: lines.join(""), shellOnly };
}
