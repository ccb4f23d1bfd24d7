// Signs in at provider.js as a user would. Usage: node browser.js ACTION URL
//   sign-in  follows the flow to its end and prints the last page
//   decline  cancels at the login form and prints the last page
//   stop     prints the redirect to the client instead of following it
//   token    prints a JWT that the token endpoint at URL issues to a machine
const [action, start] = process.argv.slice(2);
const cookies = new Map();

async function visit(url, fields) {
  if (!["127.0.0.1", "localhost"].includes(url.hostname)) throw new Error(`not loopback: ${url}`);
  if (action === "stop" && url.pathname === "/oidc/callback") return url.search.slice(1);
  const response = await fetch(url, {
    redirect: "manual",
    headers: { cookie: [...cookies].map((pair) => pair.join("=")).join("; ") },
    ...(fields && { method: "POST", body: new URLSearchParams(fields) }),
  });
  for (const cookie of response.headers.getSetCookie()) {
    cookies.set(...cookie.split(";")[0].split("="));
  }
  const page = await response.text();
  const location = response.headers.get("location");
  if (location) return visit(new URL(location, url));

  const form = page.match(/<form[^>]* action="([^"]+)"/);
  if (!form) return page;
  if (action === "decline") return visit(new URL(`${form[1]}/abort`, url));
  const inputs = page.matchAll(/<input type="hidden" name="([^"]+)" value="([^"]*)"/g);
  const hidden = [...inputs].map(([, name, value]) => [name, value]);
  return visit(new URL(form[1], url), [...hidden, ["login", "anna"], ["password", "any"]]);
}

if (action === "token") {
  const response = await visit(new URL(start), {
    grant_type: "client_credentials",
    client_id: "conclave",
    client_secret: "the client's secret",
    resource: "urn:conclave",
  });
  console.log(JSON.parse(response).access_token ?? response);
} else {
  console.log(await visit(new URL(start)));
}
