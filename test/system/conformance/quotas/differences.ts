/** How rates and allowances differ between entry points, because released programs depend on it. */
import type { Difference, Result } from '../harness/scenario.js'
import { CLIENTS, GATEWAYS, PYTHON_ADAPTERS } from './entry-points.js'
import { FEATURES, forEach, KINDS, type Kind } from './limited-api.js'

type Results = Difference['results']

/** The results of the scenarios that each feature has under each of these names. */
const inEachFeature = (names: readonly string[], result: (kinds: readonly Kind[]) => Result): Results =>
  Object.fromEntries(
    FEATURES.flatMap((feature) => names.map((name) => [`${feature}: ${name}`, result(KINDS[feature])])),
  )

const NO_MEMBER = ['a restart', 'a freeze of all members']
const NO_BODIES = { bodies: {} }

export const quotaDifferences: readonly Difference[] = [
  {
    situation: 'A take gets no decision in time',
    usually: 'The request gets 503, or passes if the quota fails open. A warning is logged',
    entryPoints: CLIENTS,
    instead: 'The call throws, and logs nothing. It passes only if a member responds and applies `allow`',
    results: {
      ...inEachFeature(
        [...NO_MEMBER, 'a lost quorum'].map((outage) => `fails closed in ${outage}`),
        () => ({ logged: [] }),
      ),
      ...inEachFeature(
        NO_MEMBER.map((outage) => `fails open in ${outage}`),
        (kinds) => ({ status: forEach(kinds, 503), logged: [] }),
      ),
      ...inEachFeature(['fails open in a lost quorum'], () => ({ logged: [] })),
    },
  },
  {
    situation: 'No member is reachable, and a `take` from a shared quota that fails open runs out of time',
    usually: 'It throws',
    entryPoints: ['node'],
    instead: 'It is admitted',
    describedIn: 'protocol/spec/quotas.md',
    results: { 'rate: a wait ends in a restart, and the quota fails open': { sharedRate: 200 } },
  },
  {
    situation: 'No member is reachable, and many takes without a wait are in flight',
    usually: 'Each is retried until its timeout',
    entryPoints: ['python', 'pythonAsync'],
    instead:
      "They raise early, once the client's retry budget is spent or three attempts are lost. Use `take` with `wait`",
    results: { 'allowance: many takes without a wait meet a restart': { areAllServed: false } },
  },
  {
    situation: "A limit's own `whenUnavailable` is null or invalid",
    usually: 'It counts as `deny`, with a warning',
    entryPoints: PYTHON_ADAPTERS,
    instead: '`None` follows the quota, and an invalid value raises `INVALID_ARGUMENT` at setup',
    results: { 'rate: the option whenUnavailable is null in a restart, and the quota fails open': { status: 200 } },
  },
  {
    situation: 'A limit fails closed, and an outage has lasted longer than its timeout',
    usually: 'Each request waits for its timeout',
    entryPoints: PYTHON_ADAPTERS,
    instead: 'Most get 503 at once, which keeps workers free',
    describedIn: 'protocol/spec/quotas.md',
    results: { 'rate: with whenUnavailable deny, requests arrive late in a freeze of all members': { waits: false } },
  },
  {
    situation: 'A limit that fails closed gets no decision',
    usually: 'The request gets 503',
    entryPoints: ['envoy'],
    instead: 'It gets 429 and `Leasehold-Error: NO_QUORUM`, because Envoy may admit a request after an error',
    results: inEachFeature(['fails closed in a lost quorum'], (kinds) => ({ status: forEach(kinds, 429) })),
  },
  {
    situation: 'A request names a plan that the quota does not have',
    usually:
      "With allowances, it gets 503, unless its key has an assigned plan. Otherwise the quota's own limits apply",
    entryPoints: [...CLIENTS, 'check'],
    instead: 'It fails with `INVALID_ARGUMENT`',
    results: { 'allowance: a request names a plan that was removed': { after: 500, billed: 0, logged: Array } },
  },
  {
    situation: 'A quota with allowances rejects a request for its unknown plan',
    usually: 'It gets 503',
    entryPoints: ['envoy'],
    instead: 'It gets 429',
    results: { 'allowance: a request names a plan that was removed': { after: 429 } },
  },
  {
    situation: 'A request is denied',
    usually: 'The 429 has a problem document',
    entryPoints: GATEWAYS,
    instead: 'It has only headers',
    results: {
      'rate: the responses': NO_BODIES,
      'allowance: the responses, and a denied request is not billed': NO_BODIES,
    },
  },
  {
    situation: 'A request takes from a shared quota',
    usually: 'Only a 429 has a `RateLimit` header',
    entryPoints: GATEWAYS,
    instead: 'Every response has `RateLimit` and `RateLimit-Policy`',
    results: {
      'rate: the responses': {
        sharedServed: {
          status: 200,
          headers: /^ratelimit: "sharedRate";r=\d+;t=N\nratelimit-policy: .*;q=100;w=86400$/,
        },
        sharedDenied: {
          status: 429,
          headers: /^ratelimit: "sharedRate";r=\d+;t=N\nratelimit-policy: .*\nretry-after: N$/,
        },
      },
    },
  },
  {
    situation: 'A caller disconnects while its request waits for tokens',
    usually: 'The wait ends, and nothing is charged',
    entryPoints: ['wsgi', 'flask', 'django', 'fastapi'],
    instead: 'The request keeps waiting, and is charged',
    results: { 'rate: a caller disconnects while its request waits for tokens': { isCharged: true } },
  },
  {
    situation: "A handler throws its framework's exception for a status, such as 403",
    usually: 'The response has `RateLimit` headers, and `count` judges its status',
    entryPoints: ['fetch', 'django'],
    instead: 'The response has no such headers, and the request counts. Hono is not affected',
    results: { "allowance: a framework's own exception is judged by its status": { hasHeaders: false, billed: 1 } },
  },
]
