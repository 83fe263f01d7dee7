/** Measures what TLS and authentication cost a renewal, by alternating load between a secured and a plain server. */
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { newKey } from '#server/api/access/keys.js'
import { HttpClient } from '#server/cli/api/http-client.js'
import { BENCH } from '../limits.js'
import { closedLoop } from '../load/driver.js'
import { median } from '../measure/latency.js'
import { RawLeases } from '../raw/leases.js'
import { RawSession, type SessionAuth } from '../raw/session.js'
import type { Bench, Scenario } from '../scenario.js'
import { type Certificate, createCertificate } from '../system/certificate.js'
import { skipIfUnavailable } from './notes.js'

const IN_FLIGHT = 512
const ROUNDS = 6
const RULES = 100
const TTL_MS = 3_600_000

interface Endpoint {
  readonly url: string
  readonly auth?: SessionAuth
}

/** Starts a server with TLS and authentication, and creates an API key whose role has the maximum number of rules. */
async function startSecuredServer(bench: Bench, folder: string, { cert, key }: Certificate): Promise<Endpoint> {
  const [credential, file] = [newKey(), join(folder, 'admin.key')]
  await writeFile(file, credential)
  const { urls } = await bench.startCluster(['--tls-cert', cert, '--tls-key', key, '--access-init-file', file])
  const { signal } = new AbortController()
  const http = new HttpClient({
    urls,
    clientName: 'bench',
    timeoutMs: 10_000,
    signal,
    tls: { ca: cert },
    credential: () => credential,
  })
  const rules = Array.from({ length: RULES }, (_, i) => ({ prefix: `bench/${i}/`, verbs: ['lease:hold'] }))
  await http.request({ method: 'PUT', path: '/v1/access/roles/bench', body: { rules, principals: ['bench'] } })
  const created = await http.request<{ key: string }>({
    method: 'POST',
    path: '/v1/access/keys',
    body: { principal: 'bench' },
  })
  return { url: urls[0]!, auth: { credential: created.body.key, ca: await readFile(cert, 'utf8') } }
}

export const access: Scenario = {
  name: 'access',
  about: 'renewal throughput with and without TLS and authentication',
  repeats: 1,
  optIn: true,
  async run(bench) {
    const folder = await mkdtemp(join(bench.parent, 'tls-'))
    const sessions: RawSession[] = []
    const acquireLeases = async ({ url, auth }: Endpoint) => {
      for (let i = 0; i < BENCH.connections; i++) sessions.push(await RawSession.open(url, 'bench', undefined, auth))
      const leases = new RawLeases(sessions.slice(-BENCH.connections), IN_FLIGHT, 'bench/50/', 24)
      await leases.acquireAll(IN_FLIGHT, () => TTL_MS)
      return { unit: leases.renewals(), rates: [] as number[] }
    }
    try {
      const certificate = createCertificate(folder)
      if (skipIfUnavailable(bench, certificate === null ? 'cannot create a certificate without openssl' : null))
        return []
      const plain = await acquireLeases({ url: (await bench.startCluster()).urls[0]! })
      const secured = await acquireLeases(await startSecuredServer(bench, folder, certificate!))
      for (let round = 0; round < ROUNDS; round++)
        for (const { unit, rates } of round % 2 === 0 ? [plain, secured] : [secured, plain])
          rates.push((await closedLoop({ unit, inFlight: IN_FLIGHT, seconds: bench.seconds / 2 })).perS)
      const ratios = secured.rates.map((perS, round) => perS / plain.rates[round]!)
      bench.note(
        `Raw sessions, ${IN_FLIGHT} in flight, a role with ${RULES} rules. Ratio in each round: ${ratios.map((ratio) => ratio.toFixed(2)).join(', ')}.`,
      )
      return [
        { name: 'renewals, plain', value: median(plain.rates), unit: '/s' },
        { name: 'renewals, TLS and authentication', value: median(secured.rates), unit: '/s' },
        {
          name: 'secured / plain',
          value: median(ratios),
          unit: 'x',
          target: { sense: 'at least', times: 0.75, of: 'absolute' },
        },
      ]
    } finally {
      for (const session of sessions) session.close()
      await rm(folder, { recursive: true, force: true })
    }
  },
}
