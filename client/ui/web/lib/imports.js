// The files that can be imported into a secret: `.env`, JSON, and a Kubernetes Secret as JSON.

import { parseEnv } from "./dotenv.js";
import { fromBase64, parseField } from "./text.js";

/** @import {Json} from "./text.js" */

/** @type {(source: string) => Record<string, Json>} */
export function parseImport(source) {
  if (/^apiVersion:/m.test(source) && /^kind:/m.test(source))
    throw new Error("This is Kubernetes YAML. Import the output of: kubectl get secret NAME -o json");
  if (!source.trim().startsWith("{")) return parseEnv(source);
  const object = parseField("The text", source.trim());
  if (!object.apiVersion || !object.kind || !(object.metadata || object.data || object.stringData))
    return object;
  if (object.kind !== "Secret") throw new Error(`This is a Kubernetes ${object.kind}. Import one Secret.`);
  const decoded = Object.entries(object.data ?? {}).map(([key, encoded]) => {
    const value = fromBase64(encoded ?? "");
    if (value === undefined) throw new Error(`The value of ${key} is not base64-encoded text.`);
    return [key, value];
  });
  return { ...Object.fromEntries(decoded), ...object.stringData };
}

/** The keys with a `${VARIABLE}` that other tools would have expanded. @type {(data: Record<string, Json>) => string[]} */
export const keysWithVariables = (data) =>
  Object.keys(data).filter((key) => /\$\{\w+(:?[-?+][^}]*)?\}/.test(JSON.stringify(data[key])));
