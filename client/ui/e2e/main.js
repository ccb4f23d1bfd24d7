// All browser tests, in one browser. The last file kills a node.
import "./sign-in.js";
import "./secrets.js";
import "./folders.js";
import "./engines.js";
import "./certificates.js";
import "./databases.js";
import "./roles.js";
import "./access.js";
import "./onboarding.js";
import "./review.js";
import "./consequences.js";
import "./people.js";
import "./sso.js";
import "./projects.js";
import "./sync.js";
import "./problems.js";
import "./cluster.js";
