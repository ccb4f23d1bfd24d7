import assert from "node:assert/strict";
import { api, flow, servers } from "./support.js";

flow("connect a database, get credentials and find a failing revocation", async (tab) => {
  const { "Connection URL": url, Username, Password } = servers.postgres;
  const { hostname: Host, port: Port } = new URL(url);
  await tab.signIn("secrets?view=new");
  await tab.submit({ Databases: true }, "Enable");
  await tab.submit(
    { Name: "shop", Host, Port, Username, Password: "wrong", "Use TLS and verify the server": false },
    "Test connection",
  );
  await tab.see("password authentication failed");
  await tab.submit({ Password }, "Test connection");
  await tab.see("The connection works");
  await tab.audit("connect");
  await assert.rejects(api("database/config/shop"), /404/);
  await tab.press("Save");
  await tab.fill({ Rights: "Read and write" });
  await tab.audit("database-role");
  await tab.submit({ Name: "writer", Lifetime: "90m" });
  await tab.press("Get credentials");
  const [username, password] = [await tab.value("Username"), await tab.value("Password")];
  await tab.audit("credentials");
  const settings = { plugin_name: "postgresql-database-plugin", connection_url: url };
  const logIn = (login) => api("database/config/shop/verify", { ...settings, ...login });
  await logIn({ username, password });
  // A test never borrows the stored password.
  await assert.rejects(logIn({ username: Username }), /400/);

  await api("database/roles/writer", { revocation_statements: "SELECT no_such_function()" });
  await tab.follow("Leased for 1h30m");
  await tab.audit("lease");
  await tab.confirm("Revoke");
  await tab.see("no_such_function");
  await tab.open("secrets/database/?tab=Failing revocations");
  await tab.see(username);
  await tab.audit("failing");
  await tab.press("Retry");
  await tab.see("Retry failed");
  await tab.press("Close");
  await tab.confirm("Give up");
  await tab.see("No revocation is failing");
  await tab.follow("Connections", "shop");
  await tab.press("Test connection");
  await tab.see("The connection works");
  await tab.audit("connection");
});

flow("a role's test finds missing rights, which the suggested user has", async (tab) => {
  const { "Connection URL": url, Username, Password } = servers.postgres;
  const { hostname: Host, port: Port } = new URL(url);
  await api("sys/mounts/limited", { type: "database" });
  await api("limited/config/owner", {
    plugin_name: "postgresql-database-plugin",
    connection_url: url,
    username: Username,
    password: Password,
    allowed_roles: "sql",
  });
  async function sql(statements) {
    await api("limited/roles/sql", { db_name: "owner", creation_statements: [statements] });
    await api("limited/creds/sql");
  }
  await tab.signIn("secrets/limited/?tab=Connections&view=new");
  await sql(
    `CREATE ROLE app_owner; CREATE TABLE orders (id int);\n${await tab.top.locator(".snippet code").textContent()}`,
  );
  await tab.submit(
    {
      Name: "shop",
      Host,
      Port,
      Username: "conclave",
      Password: "change-me",
      "Use TLS and verify the server": false,
    },
    "Save",
  );
  await tab.submit({ Rights: "Read only", Name: "reader" });
  await tab.see(/test failed.*permission denied for table/);
  await sql("ALTER TABLE orders OWNER TO app_owner");
  await tab.press("Save");
  await tab.press("Get credentials");
  await tab.value("Password");
  assert.equal((await api("sys/leases/lookup/limited/creds/reader/?list=true")).keys.length, 1);
});
