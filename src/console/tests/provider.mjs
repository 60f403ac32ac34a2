// A provider of OpenID Connect for the tests in tests/it: node provider.mjs ADDRESS ALGORITHM REDIRECT_URI…
// It has a new key at each start, and lets in whoever names themselves. Its clients are orch, for
// logins, and ci, whose tokens are JWTs; both have the secret in CLIENT_SECRET. Email addresses and
// groups are only in UserInfo.
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import Provider from 'oidc-provider';

const [address, alg, ...redirects] = process.argv.slice(2);
const issuer = new URL(`http://${address}`);
const GROUPS = { ann: ['web'], bob: ['guests'] };

const privateKeyEncoding = { format: 'jwk' };
const { privateKey } =
  alg === 'ES256'
    ? generateKeyPairSync('ec', { namedCurve: 'P-256', privateKeyEncoding })
    : generateKeyPairSync('rsa', { modulusLength: 2048, privateKeyEncoding });
const client = { client_secret: process.env.CLIENT_SECRET, id_token_signed_response_alg: alg };
const provider = new Provider(issuer.origin, {
  jwks: { keys: [{ ...privateKey, kid: randomUUID() }] },
  cookies: { keys: [randomUUID()] },
  clients: [
    {
      ...client,
      client_id: 'orch',
      redirect_uris: redirects,
      application_type: 'native',
      grant_types: ['authorization_code', 'urn:ietf:params:oauth:grant-type:device_code'],
    },
    {
      ...client,
      client_id: 'ci',
      grant_types: ['client_credentials'],
      response_types: [],
      token_endpoint_auth_method: 'client_secret_post',
    },
  ],
  pkce: { required: () => true },
  claims: { email: ['email'], profile: ['groups'] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.org`, groups: GROUPS[sub] ?? [] }),
  }),
  extraTokenClaims: (context) => ({ ref: context.oidc.body.ref }),
  features: {
    devInteractions: { enabled: false },
    deviceFlow: { enabled: true },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: (_, resource) => ({
        scope: '',
        audience: resource.replace('urn:', ''),
        accessTokenFormat: 'jwt',
        jwt: { sign: { alg } },
      }),
    },
  },
});

async function interact(request, response) {
  const accountId = new URL(request.url, issuer).searchParams.get('name');
  if (!accountId) {
    response.setHeader('content-type', 'text/html');
    return response.end('<link rel=icon href=data:,><form><label>Name <input name=name></label>');
  }
  const grant = new provider.Grant({ accountId, clientId: 'orch' });
  grant.addOIDCScope('openid email profile');
  const consent = { grantId: await grant.save() };
  await provider.interactionFinished(request, response, { login: { accountId }, consent });
}

const answer = provider.callback();
createServer((request, response) =>
  (request.url.startsWith('/interaction/') ? interact : answer)(request, response),
).listen(Number(issuer.port), issuer.hostname);
