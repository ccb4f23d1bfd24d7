// All browser tests, in one browser. The first two files stop the servers that only they need,
// because idle nodes use CPU time. The last file kills a node of the shared cluster.
import "./regions.js";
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
import "./temporary.js";
import "./trust.js";
import "./grid.js";
import "./reviews.js";
import "./sync.js";
import "./environments.js";
import "./month.js";
import "./problems.js";
import "./cluster.js";
