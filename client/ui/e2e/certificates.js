import assert from "node:assert/strict";
import { X509Certificate, createPrivateKey } from "node:crypto";
import { api, flow, shell } from "./support.js";

const download = (tab, name) => tab.download("Download", tab.property(name));
const years = (pem) =>
  Math.round((Date.parse(new X509Certificate(pem).validTo) - Date.now()) / 31_557_600_000);
const NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

flow("issue a first certificate in three screens, and revoke it", async (tab) => {
  await api("sys/namespaces/web", {});
  await tab.signIn("home?ns=web");
  await tab.follow(/^Issue a certificate/);
  await tab.audit("ca-setup");
  await tab.submit({ Organization: "Example", Domains: "https://example.com" });
  await tab.see("is not a domain name");
  await tab.submit({ Domains: "*.example.com, example.net" });
  await tab.see("This role issues for example.com, example.net");
  await tab.audit("issue");
  await tab.submit({ "Common name": "www.example.com", "Other names": "example.net", Lifetime: "7d" });
  const [leaf, chain] = [await download(tab, "Certificate"), await download(tab, "CA chain")];
  assert.ok(new X509Certificate(leaf).checkPrivateKey(createPrivateKey(await download(tab, "Private key"))));
  await tab.audit("issued");
  await tab.follow("Issuers");
  const root = await download(tab, "Certificate");
  await tab.audit("authorities");
  assert.deepEqual([root, chain].map(years), [10, 5]);
  await shell("openssl verify -x509_strict -verify_hostname example.net -CAfile root -untrusted chain leaf", {
    root,
    chain,
    leaf,
  });
  assert.ok((await fetch(/CA Issuers - URI:(.*)/.exec(new X509Certificate(leaf).infoAccess)[1])).ok);

  await tab.follow("Roles", "server");
  await tab.audit("pki-role");
  await tab.follow("Issuers", "Details", "Edit", "Advanced");
  await tab.follow("root/generate/{exported}");
  await tab.fill({ Exported: { label: "internal" } });
  await tab.audit("operation");
  await tab.follow("Home", /^www.example.com expires/);
  await tab.audit("certificates");
  await tab.confirm("Revoke");
  await tab.see("No such certificates");
  await tab.fill({ Show: "Revoked" });
  await tab.follow("www.example.com");
  assert.ok((await api(`web/pki/cert/${await tab.value("Serial number")}`)).revocation_time > 0);
});

flow("an outside CA signs the certificate authority", async (tab) => {
  await api("sys/mounts/outside", { type: "pki" });
  await tab.signIn("secrets/outside/");
  await tab.submit({ "An outside CA": true, Organization: "Branch", Domains: "example.org" });
  const csr = await download(tab, "Signing request");
  await tab.audit("ca-waiting");
  const signed = await shell(
    `openssl req -x509 ${NEW_KEY} -keyout key -out root -subj /CN=Corporate -days 20000
    openssl x509 -req -in csr -CA root -CAkey key -days 900 -extfile extensions; cat root`,
    { csr, extensions: "basicConstraints=critical,CA:true\nkeyUsage=keyCertSign,cRLSign" },
  );
  await tab.page.reload();
  await tab.submit({ "Signed certificate": signed }, "Import certificate");
  await tab.see("This role issues");
  await tab.follow("Sign a CSR");
  await tab.submit(
    { "Signing request": await shell(`openssl req -new ${NEW_KEY} -keyout key -subj /CN=a.example.org`) },
    "Sign",
  );
  await shell("openssl verify -CAfile signed leaf", { signed, leaf: await download(tab, "Certificate") });
});
