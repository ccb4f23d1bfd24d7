// Chooses the page below `#/people/`.

import { mfa } from "./mfa.js";
import { people } from "./people.js";
import { person } from "./person.js";
import { sso } from "./sso.js";

/** @type {import("../lib/route.js").Page} */
export const team = (route) => (route.path ? person : ({ sso, mfa }[route.query.view] ?? people))(route);
