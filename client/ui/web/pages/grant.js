// Giving a person or an application access: a login, a policy, and how to use them.

import { Task, checkUnused, ignore, mapRequests, mounts, post, read, tlsStatus } from "../lib/api.js";
import { form, notice, problem } from "../lib/controls.js";
import { div, fill, h } from "../lib/dom.js";
import { highlighted, policyText } from "../lib/hcl.js";
import { NAME, NO_INPUT, cards, depending, dropdown, line, pickOne } from "../lib/inputs.js";
import { GROUPS, POLICIES, namesAt } from "../lib/names.js";
import { href } from "../lib/route.js";
import { randomId, trimSlashes, unusedPath } from "../lib/text.js";
import { card, header, muted, snippets, warnings } from "../lib/views.js";
import { groupAndMembers, reviewed } from "./grant-review.js";
import { APPLICATION_LOGINS, loginConfig } from "./logins.js";
import { PEOPLE, everyone, invitationLink, userPaths, usernameInput } from "./people.js";
import { change } from "./person.js";
import { rightsInput } from "./rights.js";
import { howToLogIn, newSecretId } from "./roles.js";
import { shellSnippet } from "./snippets.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Input} from "../lib/inputs.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */
/** @import {Login} from "./logins.js" */
/** @import {Example} from "./snippets.js" */
/** The same access, as a person's roles and as policies. @typedef {{roles: string[], policies: string[]}} Access */
/**
 * @typedef {object} Subject
 * @property {HTMLElement} element
 * @property {(task: Task) => Promise<{policy: string, ids: string[]}>} check Changes nothing. Returns the new policy's name, and the existing subjects that get it.
 * @property {(task: Task) => Promise<unknown>} [prepare] Runs before the policy is written.
 * @property {(task: Task, access: Access, example: Example) => Promise<Content>} attach Returns what the subject needs to know.
 */

const KINDS = {
  application: { label: "An application", about: "A service, pod or CI job" },
  invited: { label: "A new person", about: "Who gets an invitation link" },
  person: { label: "An existing person", about: "In addition to their roles" },
  group: { label: "A group", about: "All of its members" },
};

/** @type {Page} */
export async function grant({ query }) {
  const [rights, methods, people, groups] = await Promise.all([
    rightsInput(),
    authMethods(),
    everyone().catch(ignore(403)),
    namesAt(GROUPS),
  ]);
  const kind = cards("Who needs access?", KINDS, query.person && "person");
  // The token of a removed person may still name an old policy, so no name is used twice.
  const unique = randomId().split("-")[0];
  /** @type {() => string} */
  const suffix = () => `${slug(rights.value().ownRules[0]?.[0].replace("/data/", "/") ?? "")}-${unique}`;
  const subject = depending(kind, (chosen) => {
    if (chosen === "invited") return newPerson(suffix);
    if (chosen === "person") return existingPerson(people ?? [], query.person, suffix);
    return chosen === "group" ? group(pickOne("Group", groups), suffix) : application(methods);
  });
  const [task, preview] = [new Task(), div("")];
  /** @type {() => void} */
  function showPolicy() {
    try {
      fill(preview, describe(rights.value()));
    } catch (error) {
      fill(preview, muted(/** @type {Error} */ (error).message));
    }
  }
  /** @type {() => Promise<void>} */
  async function submit() {
    const [{ rules, roles, ownRules, example, missing }, { check, prepare, attach }] = [
      rights.value(),
      subject.current(),
    ];
    const { policy: name, ids } = await check(task);
    const policy = ownRules.length ? name : "";
    const path = `${POLICIES}/${policy}`;
    if (policy && !task.wrote(path)) await checkUnused(path);
    if (!(await reviewed(policy, rules, ids, await missing()))) return;
    const sample = await example();
    await prepare?.(task);
    if (policy)
      await task.write(path, { policy: policyText(ownRules), ...(!task.wrote(path) && { cas: -1 }) });
    const result = await attach(task, accessOf(roles, policy), sample);
    fill(page, granted(roles, policy), warnings(task), result);
    scrollTo(0, 0);
  }
  rights.element.oninput = showPolicy;
  showPolicy();
  const sections = [
    card(kind.element),
    card(subject.element),
    card(h("b", {}, "What may they use?"), rights.element),
  ];
  const page = div(
    "stack",
    div(
      "split",
      form("Give access", sections, submit, { cancel: href("home") }),
      div("sticky", card(h("h2", {}, "What they get"), preview)),
    ),
  );
  return [header("Give access", [["Home", href("home")]]), page];
}

/** @type {(choice: import("./rights.js").Choice) => Content} */
const describe = ({ roles, ownRules }) => [
  roles.map((role) =>
    h(
      "p",
      {},
      `The project role ${role}, for this one secret.`,
      role.endsWith(":write") && " It also allows deleting and undeleting versions.",
    ),
  ),
  ownRules.length > 0 && highlighted(policyText(ownRules).trim()),
];

/** @type {(roles: string[], policy: string) => Access} */
const accessOf = (roles, policy) => ({
  roles: roles.concat(policy ? `policy:${policy}` : []),
  policies: roles.map((role) => `project.${role.replace(/[/:]/g, ".")}`).concat(policy || []),
});

/** @type {(roles: string[], policy: string) => Content} */
const granted = (roles, policy) => [
  roles.map((role) => notice("good", `Access is granted by the project role ${role}.`)),
  policy &&
    notice(
      "good",
      "Access is granted by the policy ",
      h("a", { href: href("policies", policy) }, policy),
      ".",
    ),
];

/** The auth mounts, each with its `path` and `settings`. @type {() => Promise<Json[]>} */
async function authMethods() {
  const configurable = Object.values(APPLICATION_LOGINS).filter(({ config }) => config);
  return mapRequests(Object.entries((await mounts()).auth), async ([path, { type }]) => ({
    path,
    type,
    settings: configurable.some((login) => login.type === type) && (await loginConfig(`auth/${path}`)),
  }));
}

/** @type {(text: string) => string} */
const slug = (text) => text.toLowerCase().replace(/\W+/g, "-").slice(0, 40).replace(/-$/, "");

/** @type {(name: string, suffix: () => string) => string} */
const policyName = (name, suffix) => `${slug(name)}-${suffix()}`;

/** @type {(suffix: () => string) => Subject} */
function newPerson(suffix) {
  const name = usernameInput();
  return {
    element: name.element,
    async check(task) {
      const found = await read(`${PEOPLE}/${name.value()}`, task.options).catch(ignore(404));
      if (found && found.status !== "removed")
        throw new Error(`${name.value()} already exists. Choose "An existing person", or another name.`);
      return { policy: policyName(name.value(), suffix), ids: [] };
    },
    attach: async (task, { roles }) =>
      card(await invitationLink(await post(`${PEOPLE}/${name.value()}/invite`, { roles }, task.options))),
  };
}

/** @type {(people: Json[], initial: string, suffix: () => string) => Subject} */
function existingPerson(people, initial, suffix) {
  const present = people.filter(({ status }) => !["removed", "no_login"].includes(status));
  const key = pickOne("Person", new Map(present.map((one) => [one.id, one.name])), initial);
  return {
    element: key.element,
    async check(task) {
      const person = await read(`${PEOPLE}/${key.value()}`, task.options);
      return { policy: policyName(person.name, suffix), ids: [person.id, ...userPaths(person)] };
    },
    async attach(task, { roles }, example) {
      const response = await change({ id: key.value() }, "roles", { add: roles }, task.options);
      if (!response) throw new Error("No access was given.");
      return [warnings(response), await applied(response.data.name, example)];
    },
  };
}

/** @type {(id: Input<string>, suffix: () => string) => Subject} */
const group = (id, suffix) => ({
  element: id.element,
  check: async (task) => ({
    policy: policyName((await read(`${GROUPS}/${id.value()}`, task.options)).name, suffix),
    ids: await groupAndMembers(id.value()),
  }),
  async attach(task, { policies }, example) {
    const path = `${GROUPS}/${id.value()}`;
    const stored = await read(path, task.options);
    await task.write(path, { policies: [...new Set([...(stored.policies ?? []), ...policies])] });
    return applied(stored.name, example);
  },
});

/** @type {(name: string, example: Example) => Promise<HTMLElement>} */
const applied = async (name, { command }) =>
  card(
    muted(`It applies to the current sessions of ${name} at once.`),
    snippets({ CLI: shellSnippet(await tlsStatus(), command) }),
  );

/** Offers the mounts of the login's type, and a new one. @type {(login: Login, methods: Json[]) => Input<string>} */
function mountInput(login, methods) {
  const usable = methods.filter(({ type }) => type === login.type);
  const preferred =
    usable.find(({ path }) => path === login.path) ??
    usable.find(
      ({ settings }) =>
        login.type !== "jwt" || (login.issuer && settings?.oidc_discovery_url === login.issuer),
    );
  const fresh = unusedPath(
    login.path,
    methods.map(({ path }) => path),
  );
  const options = {
    ...Object.fromEntries(usable.map(({ path }) => [path, path])),
    [fresh]: `Enable a new one at ${fresh}`,
  };
  return dropdown("Auth method", options, preferred?.path ?? fresh);
}

/** @type {(methods: Json[]) => Subject} */
function application(methods) {
  const name = line(
    "Name",
    { ...NAME, autofocus: true },
    "Such as `shop`. It names the login and the policy.",
  );
  const choice = cards("How does it log in?", APPLICATION_LOGINS);
  const { element, current } = depending(choice, (chosen) =>
    newRole(APPLICATION_LOGINS[chosen], methods, name),
  );
  return {
    element: div("stack", name.element, choice.element, element),
    check: (task) => current().check(task),
    prepare: (task) => current().prepare(task),
    attach: (...all) => current().attach(...all),
  };
}

/** @type {(login: Login, methods: Json[], typedName: Input<string>) => Required<Subject>} */
function newRole(login, methods, typedName) {
  const [{ type }, mount, role] = [login, mountInput(login, methods), login.role()];
  /** @type {() => Json} */
  const enabled = () => methods.find(({ path }) => path === mount.value());
  const config = depending(mount, () => (!enabled()?.settings && login.config?.()) || NO_INPUT);
  /** @type {(name: string) => string} */
  const pathOf = (name) => `auth/${mount.value()}role/${name}`;
  let name = "";
  return {
    element: div("stack", role.element, mount.element, config.element),
    async check(task) {
      name = typedName.value().toLowerCase();
      if (!task.wrote(pathOf(name))) await checkUnused(pathOf(name));
      return { policy: name, ids: [] };
    },
    async prepare(task) {
      if (!enabled()) await task.write(`sys/auth/${mount.value()}`, { type });
      const settings = config.current().value();
      if (settings) await task.write(`auth/${mount.value()}config`, settings);
    },
    async attach(task, { policies }, example) {
      await task.write(pathOf(name), {
        ...role.value(),
        token_policies: policies,
      });
      const credentials = type === "approle" && (await newSecretId(task, pathOf(name)).catch(problem));
      return [
        credentials,
        howToLogIn({ type, mount: trimSlashes(mount.value()), name, role: role.value(), example }),
      ];
    },
  };
}
