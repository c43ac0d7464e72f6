// An OpenID Connect provider. Args: its URL, then the redirect URIs of the web console.
// The client "orders" gets tokens by client credentials, and may choose their lifetime in seconds.
// The client "trivium-console" logs in any user with any password; only alice has a role.
// POST /rotate replaces the signing key.
const { generateKeyPairSync, randomUUID } = require("crypto");
const http = require("http");

const [issuer, ...consoles] = process.argv.slice(2);
const scopes = ["configure:*/*", "write:*/*", "read:*/*", "configure:%2F/orders*", "write:%2F/*", "read:%2F/orders*", "tag:management"];

function configuration() {
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  return {
    jwks: { keys: [{ ...key, kid: randomUUID() }] },
    cookies: { keys: ["test"] },
    clients: [
      {
        client_id: "orders", client_secret: "orders-secret", token_endpoint_auth_method: "client_secret_post",
        grant_types: ["client_credentials"], response_types: [], redirect_uris: [],
      },
      { client_id: "trivium-console", client_secret: "console-secret", redirect_uris: consoles.length ? consoles : ["https://mq.example.com/"] },
    ],
    pkce: { required: () => true },
    ttl: { ClientCredentials: (ctx) => Number(ctx.oidc.body.lifetime ?? 3600) },
    extraTokenClaims: (ctx, token) => (token.accountId === "alice" ? { realm_access: { roles: ["operator"] } } : undefined),
    features: {
      clientCredentials: { enabled: true },
      resourceIndicators: {
        enabled: true,
        defaultResource: () => "urn:trivium",
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ audience: "trivium", accessTokenFormat: "jwt", scope: scopes.map((s) => "trivium." + s).join(" ") }),
      },
    },
  };
}

import("oidc-provider").then(({ default: Provider }) => {
  const create = () => new Provider(issuer, configuration()).on("server_error", (ctx, error) => console.error(error)).callback();
  let handle = create();
  const { hostname, port } = new URL(issuer);
  http.createServer((request, response) => {
    if (request.url !== "/rotate") return handle(request, response);
    handle = create();
    response.end();
  }).listen(port, hostname);
});
