// The connection settings and creation statements of each kind of database.

/** @import {Json} from "../lib/text.js" */

/** @typedef {{host: string, port: string, database: string, tls: boolean, ca?: string}} Address */
/**
 * @typedef {object} Preset
 * @property {string} label
 * @property {number} port
 * @property {string} [setup] Creates the connection's user.
 * @property {{label: string, initial?: string}} scope What a role's grants apply to.
 * @property {(address: Address) => Json} settings
 * @property {(writes: boolean, scope: string) => string} statements
 */

const LOGIN = "{{username}}:{{password}}";
const WRITES = "SELECT, INSERT, UPDATE, DELETE";

/** @type {(address: Address) => string} */
const authority = ({ host, port }) => `${/^[^[]*:/.test(host) ? `[${host}]` : host}:${port}`;

/** @type {(name: string, quote: string) => string} */
const identifier = (name, quote) => quote + name.replaceAll(quote, quote + quote) + quote;

/** By the first word of the plugin's name. @type {Record<string, Preset>} */
export const DATABASES = {
  postgresql: {
    label: "PostgreSQL",
    port: 5432,
    setup: `-- app_owner is the role that owns your tables.
CREATE ROLE conclave LOGIN CREATEROLE PASSWORD 'change-me' IN ROLE app_owner, pg_signal_backend;`,
    scope: { label: "Schema", initial: "public" },
    settings: (at) => ({
      connection_url: `postgresql://${LOGIN}@${authority(at)}/${encodeURIComponent(at.database)}?sslmode=${at.tls ? "verify-full" : "disable"}`,
      tls_ca: at.ca,
    }),
    statements(writes, schema) {
      const target = `SCHEMA ${identifier(schema, '"')} TO "{{name}}";`;
      return [
        `CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';`,
        `GRANT USAGE ON ${target}`,
        `GRANT ${writes ? WRITES : "SELECT"} ON ALL TABLES IN ${target}`,
        ...(writes ? [`GRANT USAGE ON ALL SEQUENCES IN ${target}`] : []),
      ].join("\n");
    },
  },
  mysql: {
    label: "MySQL or MariaDB",
    port: 3306,
    scope: { label: "Database" },
    settings: (at) => ({ connection_url: `${LOGIN}@tcp(${authority(at)})/?tls=${at.tls}`, tls_ca: at.ca }),
    // In a grant, `_` and `%` are wildcards.
    statements: (writes, database) => `CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}';
GRANT ${writes ? WRITES : "SELECT"} ON ${identifier(database.replace(/[_%]/g, "\\$&"), "`")}.* TO '{{name}}'@'%';`,
  },
  mongodb: {
    label: "MongoDB",
    port: 27017,
    scope: { label: "Database" },
    settings: (at) => ({
      connection_url: `mongodb://${LOGIN}@${authority(at)}/admin?tls=${at.tls}`,
      tls_ca: at.ca,
    }),
    statements: (writes, db) =>
      JSON.stringify({ db: "admin", roles: [{ role: writes ? "readWrite" : "read", db }] }),
  },
  redis: {
    label: "Redis or Valkey",
    port: 6379,
    scope: { label: "Key pattern", initial: "*" },
    settings: ({ host, port, tls, ca }) => ({ host, port: +port, tls, ca_cert: ca }),
    statements: (writes, keys) =>
      JSON.stringify([`~${keys}`, "+@connection", "+@read", ...(writes ? ["+@write"] : []), "-@dangerous"]),
  },
};
