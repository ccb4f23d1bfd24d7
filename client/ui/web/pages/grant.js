// Giving a person or an application access: a login, a policy, and how to use them.

import { Task, checkUnused, mapRequests, mounts, read } from "../lib/api.js";
import { form, notice, problem } from "../lib/controls.js";
import { div, fill, h } from "../lib/dom.js";
import { highlighted, policyText } from "../lib/hcl.js";
import { NAME, NO_INPUT, cards, depending, dropdown, line, pickOne } from "../lib/inputs.js";
import { ENTITIES, GROUPS, POLICIES, nameOf, namesAt } from "../lib/names.js";
import { href } from "../lib/route.js";
import { trimSlashes, unusedPath } from "../lib/text.js";
import { card, header, muted, snippets, warnings } from "../lib/views.js";
import { APPLICATION_LOGINS, PERSON_LOGINS, loginConfig } from "./logins.js";
import { rightsInput } from "./rights.js";
import { howToLogIn, newSecretId } from "./roles.js";
import { shellSnippet } from "./snippets.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Input} from "../lib/inputs.js" */
/** @import {Page} from "../lib/route.js" */
/** @import {Json} from "../lib/text.js" */
/** @import {Login} from "./logins.js" */
/** @import {Example} from "./snippets.js" */
/**
 * `attach` gives the subject the policy `name`, and returns what the subject needs to know.
 * @typedef {{element: HTMLElement, prepare: (task: Task, name: string) => Promise<unknown>, attach: (task: Task, name: string, example: Example) => Promise<Content>}} Subject
 */

const KINDS = {
  application: { label: "An application", about: "A service, pod or CI job" },
  person: { label: "A new person", about: "With a password or a directory account" },
  entity: { label: "An existing person", about: "Who has signed in, such as by single sign-on" },
  group: { label: "A group", about: "All of its members" },
};

/** @type {Page} */
export async function grant() {
  const [rights, methods, entities, groups] = await Promise.all([
    rightsInput(),
    authMethods(),
    namesAt(ENTITIES),
    namesAt(GROUPS),
  ]);
  const kind = cards("Who needs access?", KINDS);
  const name = line(
    "Name",
    { ...NAME, pattern: "\\w([\\w.@\\-]*\\w)?", autofocus: true },
    "Such as `shop` or `anna`. It names the policy, and is the username of a new person.",
  );
  const subject = depending(kind, (chosen) => {
    if (chosen === "entity") return existing(ENTITIES, pickOne("Person", entities));
    if (chosen === "group") return existing(GROUPS, pickOne("Group", groups));
    return newLogin(chosen === "person" ? PERSON_LOGINS : APPLICATION_LOGINS, methods);
  });
  const [task, preview] = [new Task(), div("")];
  /** @type {() => void} */
  function showPolicy() {
    try {
      fill(preview, highlighted(policyText(rights.value().rules).trim()));
    } catch (error) {
      fill(preview, muted(/** @type {Error} */ (error).message));
    }
  }
  /** @type {() => Promise<void>} */
  async function submit() {
    const [{ rules, example }, policy, { prepare, attach }] = [
      rights.value(),
      name.value().toLowerCase(),
      subject.current(),
    ];
    const path = `${POLICIES}/${policy}`;
    if (!task.wrote(path)) await checkUnused(path);
    const sample = await example();
    await prepare(task, policy);
    await task.write(path, { policy: policyText(rules), ...(!task.wrote(path) && { cas: -1 }) });
    const result = await attach(task, policy, sample);
    fill(
      page,
      notice(
        "good",
        "Access is granted by the policy ",
        h("a", { href: href("policies", policy) }, policy),
        ".",
      ),
      warnings(task),
      result,
    );
    scrollTo(0, 0);
  }
  rights.element.oninput = showPolicy;
  showPolicy();
  const sections = [
    card(kind.element, name.element),
    card(subject.element),
    card(h("b", {}, "What may they use?"), rights.element),
  ];
  const page = div(
    "stack",
    div(
      "split",
      form("Give access", sections, submit, { cancel: href("home") }),
      div("sticky", card(h("h2", {}, "The policy"), preview)),
    ),
  );
  return [header("Give access", [["Home", href("home")]]), page];
}

/** The auth mounts, each with its `path` and `settings`. @type {() => Promise<Json[]>} */
async function authMethods() {
  const configurable = Object.values({ ...APPLICATION_LOGINS, ...PERSON_LOGINS }).filter(
    ({ config }) => config,
  );
  return mapRequests(Object.entries((await mounts()).auth), async ([path, { type }]) => ({
    path,
    type,
    settings: configurable.some((login) => login.type === type) && (await loginConfig(`auth/${path}`)),
  }));
}

/** @type {(directory: string, id: Input<string>) => Subject} */
const existing = (directory, id) => ({
  element: id.element,
  prepare: (task) => read(`${directory}/${id.value()}`, task.options),
  async attach(task, name, example) {
    const path = `${directory}/${id.value()}`;
    const stored = await read(path, task.options);
    await task.write(path, { policies: [...(stored.policies ?? []), name] });
    return card(
      muted(`It applies to the current tokens of ${nameOf(stored)} at once.`),
      snippets({ CLI: shellSnippet(example.command) }),
    );
  },
});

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

/** @type {(logins: Record<string, Login>, methods: Json[]) => Subject} */
function newLogin(logins, methods) {
  const choice = cards("How do they log in?", logins);
  const { element, current } = depending(choice, (chosen) => newRole(logins[chosen], methods));
  return {
    element: div("stack", choice.element, element),
    prepare: (...all) => current().prepare(...all),
    attach: (...all) => current().attach(...all),
  };
}

/** @type {(login: Login, methods: Json[]) => Subject} */
function newRole(login, methods) {
  const [{ type, directory }, mount, role] = [login, mountInput(login, methods), login.role()];
  /** @type {() => Json} */
  const enabled = () => methods.find(({ path }) => path === mount.value());
  const config = depending(mount, () => (!enabled()?.settings && login.config?.()) || NO_INPUT);
  /** @type {(name: string) => string} */
  const pathOf = (name) => `auth/${mount.value()}${directory}/${name}`;
  return {
    element: div("stack", role.element, mount.element, config.element),
    async prepare(task, name) {
      if (!task.wrote(pathOf(name))) await checkUnused(pathOf(name));
      if (!enabled()) await task.write(`sys/auth/${mount.value()}`, { type });
      const settings = config.current().value();
      if (settings) await task.write(`auth/${mount.value()}config`, settings);
    },
    async attach(task, name, example) {
      await task.write(pathOf(name), {
        ...role.value(),
        [type === "ldap" ? "policies" : "token_policies"]: [name],
      });
      const credentials = type === "approle" && (await newSecretId(task, pathOf(name)).catch(problem));
      return [
        credentials,
        howToLogIn({ type, mount: trimSlashes(mount.value()), name, role: role.value(), example }),
      ];
    },
  };
}
