// The surprises that a new policy would cause, found before it is written.

import { ignore, lookup, read } from "../lib/api.js";
import { confirmed, notice } from "../lib/controls.js";
import { policyText } from "../lib/hcl.js";
import { GROUPS, POLICIES, personName } from "../lib/names.js";

/** @import {Rules} from "../lib/hcl.js" */
/** @import {Json} from "../lib/text.js" */

const DRY_RUN = "sys/access/dry-run";
const FINDINGS_MAX = 10;

/**
 * Whether to give the policy `name` to the subjects with these IDs. It asks only if there is a finding.
 * The name is empty if existing roles give the rules.
 * @type {(name: string, rules: Rules, ids: string[], missing: string[]) => Promise<unknown>}
 */
export async function reviewed(name, rules, ids, missing) {
  const findings = [
    ...missing.map((path) => `No secret exists at ${path} yet. Check its spelling.`),
    ...((name && (await heirs(name, rules).catch(ignore(403)))) || []),
    ...(await losses(ids, rules).catch(({ message }) => [
      `A more specific rule can take access away. The check for that failed: ${message}`,
    ])),
  ];
  const rest = findings.splice(FINDINGS_MAX);
  if (rest.length) findings.push(`And ${rest.length} more.`);
  const notices = findings.map((finding) => notice("warning", finding));
  return !findings.length || confirmed("Give access anyway", "This may not be what you intend.", notices);
}

/**
 * What the subjects with these IDs would lose, because the most specific rule decides a path. Nobody has the
 * new policy yet, so this previews its rules as part of `default`, which every subject has.
 * @type {(ids: string[], rules: Rules) => Promise<string[]>}
 */
async function losses(ids, rules) {
  if (!ids.length) return [];
  const policy = `${(await read(`${POLICIES}/default`)).policy}\n${policyText(rules)}`;
  const found = new Set();
  for (let after; after !== "";) {
    /** @type {{subjects: Json[], next: string}} */
    const { subjects, next } = await lookup(DRY_RUN, { name: "default", policy, after, limit: 10_000 });
    for (const { name, aliases, changes } of subjects.filter(({ id }) => ids.includes(id)))
      for (const { path, loses } of changes)
        if (loses.length)
          found.add(
            `${personName(name.replace(/^auth\/.+\/users\//, ""), aliases)} loses ${loses.join(", ")} on ${path}, because the more specific rule decides.`,
          );
    // Tokens are listed last.
    after = subjects.at(-1)?.kind === "token" ? "" : next;
  }
  return [...found];
}

/** Who still has a deleted policy of this name. @type {(name: string, rules: Rules) => Promise<string[]>} */
async function heirs(name, rules) {
  /** @type {{subjects: Json[]}} */
  const { subjects } = await lookup(DRY_RUN, { name, policy: policyText(rules), limit: 10 });
  return subjects.map(
    (one) =>
      `The ${one.kind} ${personName(one.name, one.aliases)} already has a policy named ${name}, and also gets this access.`,
  );
}

/** The IDs of a group and of all groups and entities in it. @type {(id: string) => Promise<string[]>} */
export async function groupAndMembers(id) {
  const groups = new Set([id]);
  const entities = [];
  for (const one of groups) {
    const { member_group_ids, member_entity_ids } = await read(`${GROUPS}/${one}`);
    for (const member of member_group_ids ?? []) groups.add(member);
    entities.push(member_entity_ids ?? []);
  }
  return [...groups, ...entities.flat()];
}
