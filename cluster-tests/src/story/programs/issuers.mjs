// Runs `oidc-provider` once for each tenant, at ORIGIN/TENANT. Its sign-in page asks for no password. The page also
// takes a quirk, which lasts until the next sign-in (`Quirk` in issuers.rs).

import { generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';

const { origin, address, pem, client, secret, tenants } = JSON.parse(process.env.SETTINGS);
const FORM = `<form method="post"><input name="login"><input name="quirk"><button>Let me in</button></form>`;

const providers = new Map();
let quirk;
let lastTokens;

// A provider's own store would forget the sign-in during which its key changes.
const stored = new Map();
const adapter = (model) => ({
  upsert: async (id, value) => void stored.set(`${model} ${id}`, value),
  find: async (id) => stored.get(`${model} ${id}`),
  findByUid: async (uid) => stored.values().find((it) => it.kind === model && it.uid === uid),
  consume: async (id) => void (stored.get(`${model} ${id}`).consumed = Math.floor(Date.now() / 1000)),
  destroy: async (id) => void stored.delete(`${model} ${id}`),
  revokeByGrantId: async (grantId) => stored.forEach((it, key) => it.grantId === grantId && stored.delete(key)),
});

// Each call makes a new key, and withdraws the former one.
function startProvider(tenant) {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const provider = new Provider(`${origin}/${tenant}`, {
    adapter,
    clients: [{ client_id: client, client_secret: secret, redirect_uris: [tenants[tenant]] }],
    jwks: { keys: [{ ...privateKey.export({ format: 'jwk' }), kid: randomUUID() }] },
    cookies: { keys: [secret] },
    claims: { email: ['email', 'email_verified'], profile: ['name'] },
    // This tenant has the address only at its userinfo endpoint.
    conformIdTokenClaims: tenant === 'other',
    features: { devInteractions: { enabled: false } },
    interactions: { url: () => `/${tenant}/login` },
    pkce: { required: () => true },
    ttl: { AuthorizationCode: 600 },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: sub.split('#')[0], email_verified: quirk !== 'Unverified' }),
    }),
  });
  provider.use(async (context, next) => {
    if (quirk === 'StopsAndRepeats' && context.path === '/token' && lastTokens) {
      context.body = lastTokens;
      return;
    }
    await next();
    if (context.body?.id_token) {
      context.body.id_token = altered(context.body.id_token, privateKey);
      lastTokens = context.body;
    }
    if (context.oidc?.route === 'resume' && quirk.startsWith('Stops')) {
      context.status = 200;
      context.body = `<p id="return">${context.response.get('location').replaceAll('&', '&amp;')}</p>`;
    }
  });
  providers.set(tenant, provider);
}

// The token with one fault. All else stays valid, the signature too.
function altered(token, key) {
  const encode = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
  const [header, claims] = token.split('.', 2).map((part) => JSON.parse(Buffer.from(part, 'base64url')));
  const signed = (changes) => {
    const content = `${encode(header)}.${encode({ ...claims, ...changes })}`;
    return `${content}.${sign('sha256', Buffer.from(content), key).toString('base64url')}`;
  };
  switch (quirk) {
    case 'Unsigned': return `${encode({ ...header, alg: 'none' })}.${encode(claims)}.`;
    case 'OtherAudience': return signed({ aud: 'another-client' });
    case 'OtherIssuer': return signed({ iss: `${origin}/other` });
    case 'Expired': return signed({ exp: claims.iat - 3600 });
    default: return token;
  }
}

async function signIn(tenant, request, response) {
  if (request.method === 'GET') {
    return response.setHeader('content-type', 'text/html').end(FORM);
  }
  const form = new URLSearchParams(await text(request));
  const accountId = form.get('login');
  quirk = form.get('quirk');
  lastTokens = undefined;
  if (quirk === 'NewKey') startProvider(tenant);
  const provider = providers.get(tenant);
  const grant = new provider.Grant({ accountId, clientId: client });
  grant.addOIDCScope('openid email profile');
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
}

function serve(request, response) {
  const tenant = request.url.split('/')[1];
  if (!providers.has(tenant)) return response.writeHead(404).end();
  request.originalUrl = request.url;
  request.url = request.url.slice(tenant.length + 1);
  // Without its session, the provider asks each time who signs in.
  request.headers.cookie = (request.headers.cookie ?? '').replace(/_session[^;]*;? ?/g, '');
  if (request.url === '/login') return signIn(tenant, request, response);
  if (request.url === '/token' && quirk === 'Down') return request.socket.destroy();
  return providers.get(tenant).callback()(request, response);
}

Object.keys(tenants).forEach(startProvider);
const identity = readFileSync(pem);
createServer({ key: identity, cert: identity }, serve).listen(new URL(origin).port, address);
