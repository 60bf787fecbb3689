// Usage: node oidc.js DIR [PORT]
// Runs an OpenID Connect provider at https://localhost:PORT with a new signing key, and creates
// DIR/oidc-PORT.ready once it answers. It reads server.pem, server.key, password and client-secret from DIR.
import { createPrivateKey, generateKeyPairSync, randomUUID } from "node:crypto";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import Provider from "oidc-provider";

const [dir, port = "19443"] = process.argv.slice(2);
const read = (name) => readFileSync(join(dir, name), "utf8").trim();

const groups = new Map([
  ["alice", ["staff", "web-team"]],
  ["bob", ["db-team", "staff"]],
  ["carol", ["staff"]],
  ["erin", ["staff", "web-team"]],
  ["frank", ["db-team", "staff"]],
]);
const redirect_uris = ["http://localhost:7792/callback", "https://localhost:18443/sso/callback"];
// Node.js can deadlock if it collects the generator while it exports that generator's own key object.
const pem = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { type: "pkcs8", format: "pem" } }).privateKey;
const key = createPrivateKey(pem).export({ format: "jwk" });

const provider = new Provider(`https://localhost:${port}`, {
  clients: [
    { client_id: "fleet", token_endpoint_auth_method: "none", redirect_uris },
    { client_id: "fleet-secret", client_secret: read("client-secret"), redirect_uris },
  ],
  jwks: { keys: [key] },
  cookies: { keys: [randomUUID()] },
  pkce: { required: () => true },
  ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
  features: { devInteractions: { enabled: false } },
  claims: { profile: ["preferred_username"], email: ["email", "email_verified"], groups: ["groups"] },

  // The public client gets its claims only from userinfo, and the confidential one only in the ID token.
  conformIdTokenClaims: false,
  findAccount: (ctx, sub) => ({
    accountId: sub,
    claims(use) {
      const name = sub.replace(/^id-/, "");
      if ((use === "userinfo") !== (ctx.oidc.client.clientId === "fleet")) return { sub };
      return { sub, preferred_username: name, email: `${name}@example.org`, email_verified: true, groups: groups.get(name) };
    },
  }),

  // Every scope is granted, so there is no consent page.
  async loadExistingGrant({ oidc }) {
    const grant = new oidc.provider.Grant({ clientId: oidc.client.clientId, accountId: oidc.session.accountId });
    grant.addOIDCScope("openid profile email groups");
    await grant.save();
    return grant;
  },
  renderError(ctx, out) {
    ctx.body = out;
  },
});
provider.on("server_error", (_, error) => console.error(error));
// Tests search fleet's files for these.
provider.on("grant.success", ({ body, oidc: { params } }) =>
  appendFileSync(join(dir, "tokens"), `${params.code} ${params.code_verifier} ${body.access_token} ${body.id_token}\n`),
);

provider.use(async (ctx, next) => {
  if (!ctx.path.startsWith("/interaction/")) return next();
  const form = new URLSearchParams(await text(ctx.req));
  if (groups.has(form.get("login")) && form.get("password") === read("password")) {
    ctx.status = 303;
    return ctx.redirect(await provider.interactionResult(ctx.req, ctx.res, { login: { accountId: `id-${form.get("login")}` } }));
  }
  ctx.body = `<!doctype html><html lang="en"><title>Sign in</title><form method="post">
    ${ctx.method === "POST" ? '<p role="alert">Wrong user name or password</p>' : ""}
    <label>User <input name="login"></label>
    <label>Password <input name="password" type="password"></label>
    <button type="submit">Sign in</button></form></html>`;
});

createServer({ cert: read("server.pem"), key: read("server.key") }, provider.callback()).listen(Number(port), "127.0.0.1", () =>
  writeFileSync(join(dir, `oidc-${port}.ready`), ""),
);
