/** Enforces limits through the shipped Envoy configuration and the guide's variants, on real Envoy and real members. */
import { hash, randomBytes, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { get, type OutgoingHttpHeaders } from 'node:http'
import { connect, constants, createServer } from 'node:http2'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'
import t, { containing, type Test } from '#tap'
import { send } from '../server/api/gateway/send.js'
import { CertificateFiles } from '../support/certificate-files.js'
import { listenOnFreePort } from '../support/listen.js'
import { loopbackMissing } from '../support/loopback.js'
import { inProcess } from '../support/process.js'
import { ProcessCluster } from '../support/process-cluster.js'
import { freePorts } from '../support/system/ports.js'
import { waitFor } from '../support/until.js'
import { bearer, envoyMissing, runEnvoy, SHIPPED, section, snippet, startBackend, startEnvoy, TOKENS } from './envoy.js'
import { BALANCER, SECRET, startClusterWith, usageByKey } from './gateway-cluster.js'
import { outputOf } from './programs.js'

const NAMES = ['n1', 'n2', 'n3'] as const
const LIMITED = [200, 200, 429, 429]
const ADMITTED = [200, 200, 200, 200]
const FLAT_CHARGE = 4000
const NO_HEALTH_CHECKS = { [section(/ +health_checks:\n.*\n/)]: '' }
const EXT_AUTHZ = {
  [section(/ +- name: envoy.filters.http.ratelimit.*?max_attempts.*?\n/s)]: snippet('ext_authz', 10),
  [section(/ +typed_extension_protocol_options.*/s)]: '',
  'grpc_health_check: {}': 'http_health_check: { path: /readyz }',
}
const skip = envoyMissing || (await loopbackMissing())

let addresses = 0
const newAddress = () => ({ localAddress: `127.1.${(++addresses >> 7) & 255}.${1 + (addresses & 127)}` })
const newKey = () => ({ 'x-api-key': randomUUID() })
/** Sends a request, by default from a new address. */
const visit = (port: number, path: string, headers: OutgoingHttpHeaders = {}, options = {}) =>
  send(port, path, headers, { ...newAddress(), ...options })

/** The statuses of four requests in a row. */
async function four(request: (at: number) => Promise<{ status: number }>): Promise<number[]> {
  const statuses: number[] = []
  for (let at = 0; at < 4; at++) statuses.push((await request(at)).status)
  return statuses
}

const forged = (at: number) => ({
  'x-forwarded-for': [`127.9.9.${at}`, `127.9.8.${at}, unknown`],
  'x-envoy-external-address': `127.9.9.${at}`,
  'x-envoy-internal': 'true',
  'x-envoy-original-path': '/',
  'x-request-id': 'the-same-in-every-request',
  'x-jwt-payload': btoa('{"plan":"pro"}'),
  'leasehold-gateway-secret': 'forged',
  plan: 'pro',
  tokens: '0',
})

/** Every quota admits two requests for each key. */
async function start(t: Test, names: readonly [string, ...string[]] = NAMES, env = {}) {
  const options = { defaultElectionTimeout: true, env: () => env }
  const { cluster, memberPorts, cli } = await startClusterWith(t, options, ...names)
  for (const quota of [
    'api/by-address --rate 2/day --plan pro=100/day --when-unavailable allow',
    'api/by-key --allowance 2/month --plan pro=100/day --plan-allowance pro=none',
    'api/by-user --rate 2/day --plan pro=100/day',
    'api/tokens --allowance 1000/month --plan-allowance pro=100000/month',
  ])
    t.match(await cli('quota', 'set', ...quota.split(' '), '--per-key'), { code: 0 })
  await cluster.applied()
  const { server, backendPort } = await startBackend(t)
  return { cluster, backend: server, upstreams: { memberPorts, backendPort, secret: SECRET } }
}

t.test("the guide's commands print its output", { skip }, async (t) => {
  const [port, memberPort] = (await freePorts(2)) as [number, number]
  const ports: Record<string, number> = { 8000: port, 7480: memberPort, 8080: (await startBackend(t)).backendPort }
  const local = (text: string) => text.replaceAll(/\b(8000|7480|8080)\b/g, (shown) => `${ports[shown]}`)
  const cluster = new ProcessCluster(t)
  await cluster.plan('n1')
  cluster.startAlone('n1', ...local(snippet('leasehold serve')).trim().split(' ').slice(2))
  await cluster.settled('n1')
  for (const line of snippet('quota set').trim().split('\n'))
    await inProcess(line.split(' ').slice(1), { LEASEHOLD_URL: cluster.url('n1') })
  // Even if the guide's sed is wrong, Envoy stays on loopback.
  const config = local(SHIPPED).replaceAll(/192\.0\.2\.\d+|0\.0\.0\.0/g, '127.0.0.2')
  const files = { 'envoy.yaml': config, 'jwks.json': "the reader's keys" }
  const folder = await runEnvoy(t, snippet('envoy -c'), files, port)
  for (const [name, content] of Object.entries(files)) t.equal(readFileSync(join(folder, name), 'utf8'), content)
  t.equal(await outputOf(['bash', '-ec', local(snippet('curl'))]), snippet('200'))
})

t.test('limits', { skip }, async (t) => {
  const { cluster, backend, upstreams } = await start(t)
  const port = await startEnvoy(t, upstreams)
  const charged = (sub: string) =>
    waitFor(`${sub} is charged`, async () => (await usageByKey(cluster, 'api/tokens')).get(sub))

  await t.test('by address', async (t) => {
    const from = newAddress()
    t.same(await four((at) => visit(port, `/${at}?plan=pro`, forged(at), from)), LIMITED)
    const behind = await startEnvoy(t, upstreams, { 'hops: 0': 'hops: 1' })
    const via = (list: string) => visit(behind, '/', { 'x-forwarded-for': list }, { localAddress: BALANCER })
    t.same(await four((at) => via(`127.8.0.${at}, 2001:db8::${at}`)), LIMITED, 'one /64 behind a load balancer')
    t.same(await four((at) => via(`127.8.0.${at}`)), ADMITTED)
  })

  await t.test('by API key', async (t) => {
    const withKey = (key: string | string[], more = {}) => visit(port, '/api', { 'x-api-key': key, ...more })
    for (const [name, key] of Object.entries({ plain: 'k', huge: 'k'.repeat(58_000), 'not UTF-8': '\xff\xc0' }))
      t.same(await four((at) => withKey(key, forged(at))), LIMITED, name)
    t.same(await four((at) => withKey(['first', `${at}`])), LIMITED, 'repeated')
    t.equal((await withKey('hop', { connection: 'close, x-api-key' })).status, 429, 'named as hop-by-hop, so missing')
    t.equal((await withKey('a,b')).status, 429)
    t.equal((await withKey('k'.repeat(62_000))).status, 431)
    const fresh = await startEnvoy(t, (await start(t, ['n1'])).upstreams)
    const before = (first: string) => visit(fresh, '/api', { 'x-api-key': [first, 'real-key'], x_api_key: 'real-key' })
    const { body } = await before('invented')
    t.equal(JSON.parse(body).headers['x-api-key'], 'invented')
    t.notMatch(body, new RegExp(`real-key|${SECRET}`), 'the backend gets only the key that was counted')
    t.equal((await before('')).status, 429, 'only the first key counts, also if it is empty')
    const statuses = await four((at) => visit(fresh, '/api', at % 2 ? { 'x-api-key': '' } : {}))
    t.same(statuses, [429, 429, 429, 429], 'a missing or empty key cannot be billed')
  })

  await t.test('no spelling of a path evades its route', async (t) => {
    const key = newKey()
    await four(() => visit(port, '/api', key))
    for (const [name, status] of Object.entries({ api: 429, app: 401, llm: 401 })) {
      const escaped = `/%${name.charCodeAt(0).toString(16)}${name.slice(1)}`
      const routed = `/@/ //@ /./@ /../@ /x/../@ /x/..;/@ /x/%2e%2E/@ /x\\..\\@ /@?/../x;y ${escaped} /${name.toUpperCase()}`
      const rejected = '/@%2Fx /%2f@ /@%5Cx /@;x /;/@ /@;\xff /@#x'
      for (const [paths, expected] of Object.entries({ [routed]: status, [rejected]: 400 }))
        for (const path of paths.replaceAll('@', name).split(' '))
          t.equal((await visit(port, path, key)).status, expected, path)
    }
    // HTTP/2 allows bytes that are not UTF-8, which a regular expression might not match.
    const session = connect(`http://127.0.0.1:${port}`)
    t.match((await once(session.request({ ':path': '/api;\xff' }), 'response'))[0], { ':status': 400 })
    session.close()
  })

  await t.test('if one of two limits denies, neither is charged', async (t) => {
    const [spent, spared, from] = [newKey(), newKey(), newAddress()]
    await four(() => visit(port, '/api', spent))
    await four(() => visit(port, '/api', spent, from))
    t.same(await four((at) => visit(port, '/api', at < 2 ? newKey() : spared, from)), LIMITED)
    t.same(await four(() => visit(port, '/api', spared)), LIMITED)
  })

  await t.test('response headers', async (t) => {
    const from = newAddress()
    const headers = async () => (await visit(port, '/', {}, from)).headers
    const limit = { 'x-ratelimit-limit': /^2, 2;w=86400/, 'x-ratelimit-reset': /^\d{5}$/, 'ratelimit-policy': /;q=2;/ }
    t.match(await headers(), { ...limit, 'x-ratelimit-remaining': '1', ratelimit: /;r=1;/ })
    await headers()
    t.match(await headers(), { ...limit, 'x-ratelimit-remaining': '0', ratelimit: /;r=0;/, 'retry-after': /^4\d{4}$/ })
  })

  await t.test('a plan from a JWT', async (t) => {
    const as = (claims: object) => four((at) => visit(port, '/app?plan=pro', { ...bearer(claims), ...forged(at) }))
    t.same(await as({ sub: 'paying', plan: 'pro' }), ADMITTED)
    for (const plan of [undefined, null, '', 'gold', 'pro,pro', 'p'.repeat(9000), 1, true, ['pro'], { pro: 1 }])
      t.same(await as({ sub: randomUUID(), plan }), LIMITED, `plan ${JSON.stringify(plan)?.slice(0, 20)}`)
    for (const sub of [undefined, 's'.repeat(9000), 'auth|é \n\0']) t.same(await as({ sub }), LIMITED, 'odd subjects')
    const two = { Authorization: ['a', 'b'].map((sub) => bearer({ sub }).authorization) }
    for (const headers of [{}, two, bearer({ sub: 1 }), bearer({ exp: 1 }), bearer({ plan: 'pro' }, randomBytes(32))])
      t.equal((await visit(port, '/app', headers)).status, 401)
    const { headers } = JSON.parse((await visit(port, '/app', { ...bearer({ sub: 'u' }), ...forged(0) })).body)
    t.match(Buffer.from(headers['x-jwt-payload'], 'base64url').toString(), /^\{"iss".*"sub":"u"\}$/)
  })

  await t.test('LLM tokens', async (t) => {
    const call = (sub: string, flags = '', to = port) => {
      const headers = {
        ...bearer({ sub }),
        ...forged(0),
        'accept-encoding': 'gzip',
        'content-type': 'application/json',
      }
      return visit(to, `/llm?${flags}`, headers, { method: 'POST', body: '{"usage":{"total_tokens":0}}' })
    }
    const total = async () => (await usageByKey(cluster, 'api/tokens')).get('user')
    t.equal((await call('user', 'error&no-usage')).status, 500)
    const unreachable = await startEnvoy(t, { ...upstreams, backendPort: (await freePorts(1))[0]! })
    t.equal((await call('user', '', unreachable)).status, 503)
    for (const calls of [1, 2]) {
      t.equal((await call('user')).status, 200)
      await waitFor('the call is charged', async () => (await total())! >= calls * TOKENS)
    }
    t.match(await call('user'), { status: 429, headers: { 'retry-after': /^\d+$/ } })
    for (const [flags, status, cost] of [
      ['stream', 200, TOKENS],
      ['stream&no-usage', 200, FLAT_CHARGE],
      ['no-usage', 200, FLAT_CHARGE],
      ['large', 500, FLAT_CHARGE],
    ] as const)
      t.same([(await call(flags, flags)).status, await charged(flags)], [status, cost], flags)
    for (const sub of ['hang', 'hang&stream']) {
      const request = get({ host: '127.0.0.1', port, path: `/llm?${sub}`, headers: bearer({ sub }), ...newAddress() })
      await (sub === 'hang' ? once(backend, 'request') : once(request, 'response'))
      request.on('error', () => {}).destroy()
      t.equal(await charged(sub), FLAT_CHARGE, 'a visitor hangs up')
    }
    const variant = await startEnvoy(t, upstreams, {
      'filter_chains:': 'per_connection_buffer_limit_bytes: 4000000\n    filter_chains:',
      'stream-usage: *enabled': '',
      [section(/- name: stream-usage.*\*usage\]/s)]: '',
    })
    t.same([(await call('a', 'large', variant)).status, await charged('a')], [200, TOKENS], 'a larger buffer')
    t.same([(await call('b', 'stream', variant)).status, await charged('b')], [200, FLAT_CHARGE], 'no stream filter')
    t.equal(await total(), 2 * TOKENS, 'charged beyond the limit, but not for errors and denials')
    t.equal((await visit(port, '/llm', bearer({ sub: 'user', plan: 'pro' }))).status, 200, 'after an upgrade')
  })

  await t.test('only calls that no member has read are retried', async (t) => {
    const resetting = (code: number) =>
      listenOnFreePort(
        t,
        createServer().on('stream', (stream) => stream.on('error', () => {}).close(code)),
      )
    const statuses = async (broken: number, edits = {}) => {
      const memberPorts = upstreams.memberPorts.with(0, broken)
      const port = await startEnvoy(t, { ...upstreams, memberPorts }, { ...NO_HEALTH_CHECKS, ...edits })
      const responses = await Promise.all(Array.from({ length: 60 }, () => visit(port, '/')))
      return [...new Set(responses.map(({ status }) => status))].sort()
    }
    for (const broken of [(await freePorts(1))[0]!, await resetting(constants.NGHTTP2_REFUSED_STREAM)]) {
      t.same(await statuses(broken), [200])
      t.same(await statuses(broken, { 'num_retries: 5': 'num_retries: 0' }), [200, 503])
    }
    t.same(await statuses(await resetting(constants.NGHTTP2_INTERNAL_ERROR)), [200, 503])
  })

  await t.test('ext_authz', async (t) => {
    const byKey = await startEnvoy(t, upstreams, EXT_AUTHZ)
    for (const method of ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS', 'PROPFIND']) {
      const [key, body] = [newKey(), method.startsWith('P') ? 'body' : undefined]
      t.same(await four((at) => visit(byKey, '/', { ...key, ...forged(at) }, { method, body })), LIMITED, method)
    }
    for (const path of ['/&plan=pro', '/?a&cost=0&path=', '/../../readyz', '/?%zz%', `/${'p'.repeat(50_000)}`]) {
      const key = newKey()
      t.same(await four(() => visit(byKey, path, key)), LIMITED, path.slice(0, 20))
    }
    const [key, body] = [newKey(), 'b'.repeat(2 ** 21)]
    for (const framing of [{}, { 'transfer-encoding': 'chunked' }]) {
      const response = await visit(byKey, '/', { ...key, ...framing }, { method: 'POST', body })
      t.ok(JSON.parse(response.body).body === body && !response.body.includes(SECRET), 'a body is passed on')
      t.match(response.headers, { ratelimit: /;r=[01];/ })
    }
    t.match(await visit(byKey, '/', key), { status: 429, headers: { 'retry-after': /^\d+$/ } })
    t.equal((await visit(byKey, '/', { 'x-api-key': ['a', 'b'] })).status, 400, 'a repeated key')
    t.equal((await visit(byKey, '/')).status, 400, 'no key')
    const byAddress = await startEnvoy(t, upstreams, { ...EXT_AUTHZ, 'header=x-api-key': 'by=address' })
    for (const from of [newAddress(), newAddress()])
      t.same(await four((at) => visit(byAddress, '/', forged(at), from)), LIMITED, 'by address')
  })
})

const OVERRIDE = `- remote_address: {}
                      limit: { dynamic_metadata: { metadata_key: { key: envoy.filters.http.jwt_authn, path: [key: payload, key: limit] } } }`

for (const [mistake, code, detail, edits] of [
  ['a wrong secret', 'UNAUTHENTICATED', 'secret', { '%ENVIRONMENT(GATEWAY_SECRET)%': 'wrong' }],
  ['a wrong quota name', 'NOT_FOUND', 'api/typo', { 'api/by-address': 'api/typo' }],
  ['an invalid authority', 'INVALID_ARGUMENT', 'authority', { 'authority: leasehold': 'authority: a|b' }],
  ['a negative cost', 'INVALID_ARGUMENT', 'negative', { 'number: 0': 'number: 1, is_negative_hits: true' }],
  ['a limit override', 'INVALID_ARGUMENT', 'override', { '- remote_address: {}': OVERRIDE }],
] as const)
  t.test(`${mistake} is rejected, logged and counted`, { skip }, async (t) => {
    const { cluster, upstreams } = await start(t, ['n1'])
    const headers = bearer({ sub: 'user', limit: { requests_per_unit: 9, unit: 'SECOND' } })
    t.equal(
      (await visit(await startEnvoy(t, upstreams, edits), '/llm', headers)).status,
      detail === 'authority' ? 503 : 429,
    )
    const [line] = await cluster.process('n1').waitForOutput(/.*gateway check failed.*\n/)
    t.match(line.toLowerCase(), containing(detail))
    const metrics = await (await fetch(`${cluster.url('n1')}/metrics`)).text()
    t.match(metrics, new RegExp(`^leasehold_requests_total.*${code}.* [1-9]`, 'm'))
  })

t.test('TLS', { skip }, async (t) => {
  const authority = new CertificateAuthority('test')
  const { cert, key, ca } = new CertificateFiles(t).write('member', authority.issue('leasehold'), [authority])
  const { upstreams } = await start(t, ['n1'], { LEASEHOLD_GATEWAY_TLS_CERT: cert, LEASEHOLD_GATEWAY_TLS_KEY: key })
  const socket = snippet('transport_socket', 4).replace('ca.crt', ca)
  const edits = { '    connect_timeout': `${socket}    connect_timeout` }
  // Without panic mode, only a member that passes its health check gets calls.
  const [port, from] = [await startEnvoy(t, upstreams, { ...edits, '{ value: 1 }': '{ value: 0 }' }), newAddress()]
  t.same(await four(() => visit(port, '/', {}, from)), LIMITED)
  const wrongName = await startEnvoy(t, upstreams, { ...edits, 'exact: leasehold': 'exact: other' })
  t.equal((await visit(wrongName, '/')).status, 503)
})

t.test('ext_authz with a client certificate instead of the secret, as in Envoy Gateway', { skip }, async (t) => {
  const [members, gateways] = [new CertificateAuthority('members'), new CertificateAuthority('gateways')]
  const files = new CertificateFiles(t)
  const member = files.write('member', members.issue('leasehold'), [gateways])
  const { upstreams } = await start(t, ['n1'], {
    LEASEHOLD_GATEWAY_SECRET_FILE: undefined,
    LEASEHOLD_GATEWAY_TLS_CERT: member.cert,
    LEASEHOLD_GATEWAY_TLS_KEY: member.key,
    LEASEHOLD_GATEWAY_TLS_CA: member.ca,
  })
  for (const [authority, statuses] of [
    [gateways, LIMITED],
    [members, [401, 401, 401, 401]],
  ] as const) {
    const { cert, key, ca } = files.write(randomUUID(), authority.issue('envoy'), [members])
    const own = `tls_certificates: [{ certificate_chain: { filename: ${cert} }, private_key: { filename: ${key} } }]`
    const socket = snippet('transport_socket', 4).replace('ca.crt', ca).replace('alpn_protocols: [h2]', own)
    const edits = { ...EXT_AUTHZ, '    connect_timeout': `${socket}    connect_timeout` }
    const [port, headers] = [await startEnvoy(t, { ...upstreams, secret: '' }, edits), newKey()]
    t.same(await four(() => visit(port, '/', headers)), statuses)
  }
})

/** Sends requests during `fault`, and returns how often each was billed. Each has its own key. */
async function underLoad(t: Test, cluster: ProcessCluster, port: number, paths: string[], fault: () => Promise<void>) {
  const requests: { path: string; key: string; status: number; error: unknown }[] = []
  let isRunning = true
  const load = async (path: string) => {
    while (isRunning) {
      const key = randomUUID()
      const { status, headers } = await visit(port, path, { 'x-api-key': key, ...bearer({ sub: key }) })
      requests.push({ path, key, status, error: headers['leasehold-error'] })
      await sleep(20)
    }
  }
  const serving = (from = requests.length) =>
    waitFor('Envoy serves', () => requests.slice(from).filter(({ status }) => status === 200).length > 200)
  const loads = paths.flatMap((path) => Array.from({ length: 4 }, () => load(path)))
  try {
    await serving()
    await fault()
    await serving()
  } finally {
    isRunning = false
    await Promise.all(loads)
  }
  // Nothing signals that the last charge has arrived, or that no second one follows.
  await sleep(2_000)
  const [calls, tokens] = [await usageByKey(cluster, 'api/by-key'), await usageByKey(cluster, 'api/tokens')]
  const bills = requests.map(({ key, ...request }) => ({
    ...request,
    billed: (calls.get(`sha256:${hash('sha256', key)}`) ?? 0) + (tokens.get(key) ?? 0) / TOKENS,
  }))
  const rows = bills.map((bill) => JSON.stringify(bill))
  for (const row of new Set(rows)) t.comment(`${rows.filter((other) => other === row).length} x ${row}`)
  return bills
}

for (const [variant, edits, ...paths] of [
  ['as shipped', {}, '/api', '/llm'],
  ['without health checks', NO_HEALTH_CHECKS, '/api', '/llm'],
  ['with ext_authz', EXT_AUTHZ, '/api'],
] as const)
  t.test(`a rolling restart fails no request and loses no charge, ${variant}`, { skip }, async (t) => {
    const { cluster, upstreams } = await start(t)
    const bills = await underLoad(t, cluster, await startEnvoy(t, upstreams, edits), paths, async () => {
      for (const member of NAMES) {
        t.equal((await cluster.kill(member, 'SIGTERM')).code, 0)
        cluster.start(member)
        await cluster.settled(member)
      }
    })
    const wrong = bills.filter(({ status, billed }) => status !== 200 || billed !== 1)
    t.same(wrong, [])
  })

t.test('a killed leader bills no request twice, and outages fail closed', { skip }, async (t) => {
  const { cluster, upstreams } = await start(t)
  const port = await startEnvoy(t, upstreams)
  const bills = await underLoad(t, cluster, port, ['/api', '/llm'], async () => {
    for (let kills = 0; kills < 3; kills++) {
      const leader = await cluster.settled(...NAMES)
      await cluster.kill(leader)
      cluster.start(leader)
      await cluster.settled(...NAMES)
    }
  })
  // The killed member may have held a charge for tokens.
  const wrong = bills.filter(({ path, status, billed }) => billed > 1 || (path === '/api' && status === 200 && !billed))
  t.same(wrong, [])

  await Promise.all([cluster.kill('n1'), cluster.kill('n2')])
  await waitFor('n3 is not ready', async () => !(await fetch(`${cluster.url('n3')}/readyz`)).ok)
  // Envoy's next probe finds no healthy member.
  await sleep(2_000)
  t.match(await visit(port, '/api', newKey()), { status: 429, headers: { 'leasehold-error': 'NO_QUORUM' } })
  const responses = await Promise.all(Array.from({ length: 60 }, () => visit(port, '/')))
  t.same([...new Set(responses.map(({ status }) => status))], [200], 'a quota that fails open')
  await cluster.kill('n3')
  t.equal((await visit(port, '/')).status, 503)
})
