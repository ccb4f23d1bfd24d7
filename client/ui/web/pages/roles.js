// The roles of AppRole, JWT and Kubernetes: presets, credentials and how to log in.

import { Task, checkUnused, ignore, list, lookup, perPage, read, write } from "../lib/api.js";
import { button, destructive, dialog, form, linkButton, notice, withCode } from "../lib/controls.js";
import { div, h } from "../lib/dom.js";
import { NAME, NO_INPUT, cards, depending, grid, line, picker } from "../lib/inputs.js";
import { POLICIES, namesAt } from "../lib/names.js";
import { requires } from "../lib/permissions.js";
import { go } from "../lib/route.js";
import { time } from "../lib/text.js";
import { card, deferred, details, filtered, muted, saved, snippets, subheader } from "../lib/views.js";
import { APPLICATION_LOGINS, loginConfig } from "./logins.js";
import { ANY_SECRET, loginSnippets } from "./snippets.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */
/** @import {Design, Tab} from "./engine.js" */

/** @type {(type: string) => Design} */
export const roleDesign = (type) => ({
  create: { role: (tab) => create(type, tab) },
  sections: {
    role: async ({ endpoints: { base }, query: { item: name } }, role) => [
      type === "approle" && (await secretIds(`${base}role/${name}`, role)),
      role.role_type !== "oidc" &&
        howToLogIn({ type, mount: base.slice("auth/".length, -1), name, role, example: ANY_SECRET }),
    ],
  },
});

/** @type {(access: import("./snippets.js").Access) => HTMLElement} */
export const howToLogIn = (access) =>
  card(
    h("h2", {}, "How to log in"),
    access.type === "approle" &&
      muted(withCode("The CLI and the agent read the two IDs from the files `role-id` and `secret-id`.")),
    deferred(loginSnippets(access).then(snippets)),
  );

/** @type {(type: string, tab: Tab) => Promise<Content>} */
async function create(type, { endpoints: { base }, link }) {
  const presets = Object.entries(APPLICATION_LOGINS).filter(([, login]) => login.type === type);
  const settings = presets[0][1].config && (await loginConfig(base));
  const preset = cards("Preset", Object.fromEntries(presets));
  const role = depending(preset, (chosen) => APPLICATION_LOGINS[chosen].role());
  const config = depending(
    preset,
    (chosen) => (!settings && APPLICATION_LOGINS[chosen].config?.()) || NO_INPUT,
  );
  const [name, policies, task] = [
    line("Name", { ...NAME, autofocus: true }),
    picker("Token policies", await namesAt(POLICIES)),
    new Task(),
  ];
  return card(
    subheader("New role", linkButton("Show all fields", link({ view: "edit" }), "quiet")),
    form(
      "Save",
      [grid(name, policies), presets.length > 1 && preset.element, role.element, config.element],
      async () => {
        const path = `${base}role/${name.value()}`;
        await checkUnused(path);
        if (config.current().value()) await task.write(`${base}config`, config.current().value());
        await task.write(path, { ...role.current().value(), token_policies: policies.value() });
        await saved(task, link({ item: name.value() }));
      },
      { cancel: link() },
    ),
  );
}

/** @type {(task: Task, path: string) => Promise<HTMLElement>} */
export async function newSecretId(task, path) {
  const role = await read(`${path}/role-id`, task.options).catch(ignore(403));
  const { secret_id, secret_id_ttl } = await task.write(`${path}/secret-id`);
  return div(
    "stack",
    notice("warning", "Copy the secret ID now. It is not shown again."),
    details(
      {
        role_id: role?.role_id,
        secret_id,
        expires: h("span", {}, secret_id_ttl ? time(Date.now() + secret_id_ttl * 1000) : "Never"),
      },
      ["secret_id"],
    ),
  );
}

/** @type {(path: string, role: Json) => Promise<HTMLElement>} */
async function secretIds(path, role) {
  const [id, listed] = await Promise.all([
    read(`${path}/role-id`).catch(ignore(403)),
    list(`${path}/secret-id`).catch(ignore(403)),
  ]);
  const generate = button(
    "Generate secret ID",
    async () => {
      const credentials = await newSecretId(new Task(), path);
      await dialog("New secret ID", () => credentials);
      go();
    },
    "primary",
  );
  /** @type {(secret_id_accessor: string) => Content[]} */
  function row(secret_id_accessor) {
    const found = perPage(secret_id_accessor, () =>
      lookup(`${path}/secret-id-accessor/lookup`, { secret_id_accessor }).catch(ignore(403, 404)),
    );
    const destroy = `${path}/secret-id-accessor/destroy`;
    return [
      h("code", {}, secret_id_accessor),
      deferred(found.then((one) => one && time(one.creation_time))),
      deferred(found.then((one) => one && (one.secret_id_ttl ? time(one.expiration_time) : "Never"))),
      requires(
        "update",
        destroy,
        destructive("Revoke", "The secret ID can no longer log in. Its tokens stay valid.", () =>
          write(destroy, { secret_id_accessor }).then(() => go()),
        ),
      ),
    ];
  }
  return div(
    "stack",
    subheader("Credentials", role.bind_secret_id && requires("update", `${path}/secret-id`, generate)),
    id && details(id),
    listed &&
      listed.keys.length > 0 &&
      filtered(listed.keys, ["Secret ID accessor", "Created", "Expires", "Actions"], row),
  );
}
