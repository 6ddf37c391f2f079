// An OpenID Connect provider on loopback. It prints its URL, and then reads its client's settings from standard input.
//
// Its arguments are a certificate and its key, or none for plain HTTP.
// people.json has the claims of each login name, and is read for every sign-in. The login page asks for no password.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { createInterface } from "node:readline";

/** @typedef {import("node:http").IncomingMessage} Request @typedef {import("node:http").ServerResponse} Response */

const { default: Provider } = await import(`${process.env.CAIRN_TEST_NODE_MODULES}/oidc-provider/lib/index.js`);

const [certificate, key] = process.argv.slice(2).map((path) => readFileSync(path));
const server = (key ? createTlsServer({ cert: certificate, key }) : createServer()).listen(0, "127.0.0.1");
await once(server, "listening");
// localhost is another site than the console's 127.0.0.1, so the browser applies its cross-site rules.
const issuer = `${key ? "https://127.0.0.1" : "http://localhost"}:${server.address().port}`;
console.log(issuer);
const input = createInterface({ input: process.stdin }).on("close", () => process.exit());
const [client] = await once(input, "line");

/** @param {unknown} _context @param {string} login @returns {object | undefined} */
function findAccount(_context, login) {
  const claims = JSON.parse(readFileSync("people.json", "utf8"))[login];
  return claims && { accountId: login, claims: () => ({ sub: login, ...claims }) };
}

const provider = new Provider(issuer, {
  clients: [JSON.parse(client)],
  claims: { profile: ["preferred_username"], email: ["email", "email_verified"], groups: ["groups", "hasgroups"] },
  conformIdTokenClaims: false,
  cookies: { keys: [randomUUID()] },
  features: { devInteractions: { enabled: false } },
  findAccount,
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  pkce: { required: () => true },
  renderError: (context, error) => (context.body = error),
});

/** Shows the login page, or ends the interaction. @param {Request} request @param {Response} response @returns {Promise<void>} */
async function interact(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const query = new URL(request.url, issuer).searchParams;
  const accountId = query.get("login");
  if (query.has("cancel")) return provider.interactionFinished(request, response, { error: "access_denied", error_description: "Cancelled" });
  if (!accountId) {
    response.setHeader("content-type", "text/html");
    response.end('<form><label>Login <input name="login"></label><button>Continue</button><button name="cancel">Cancel</button></form>');
    return;
  }
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

const protocol = provider.callback();
server.on("request", (request, response) => (request.url.startsWith("/interaction/") ? interact : protocol)(request, response));
console.log("ready");
