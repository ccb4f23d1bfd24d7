// An OpenID Connect provider on loopback. Usage: node provider.js PORT
// Each start generates a new signing key.
import { generateKeyPairSync, randomUUID } from "node:crypto";
import Provider from "oidc-provider";

const port = Number(process.argv[2]);
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid: randomUUID() }] },
  clients: [
    {
      client_id: "conclave",
      client_secret: "the client's secret",
      // A native client's loopback redirect may use any port.
      application_type: "native",
      redirect_uris: ["http://localhost/oidc/callback"],
      grant_types: ["authorization_code", "implicit", "client_credentials"],
      response_types: ["code", "id_token"],
    },
  ],
  pkce: { required: () => true },
  claims: { openid: ["sub"], profile: ["email", "groups"] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.com`, groups: ["operators"] }),
  }),
  features: {
    clientCredentials: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: () => ({ scope: "", audience: "ci", accessTokenFormat: "jwt" }),
    },
  },
});
provider.listen(port, "127.0.0.1");
