// All browser tests, in one browser. The last file kills a node.
import "./sign-in.js";
import "./secrets.js";
import "./engines.js";
import "./roles.js";
import "./access.js";
import "./cluster.js";
