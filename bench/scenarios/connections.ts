/**
 * Measures connection storms: 5,000 clients connect within one second, as after a full redeploy. Later all their
 * connections are cut at once, as in a network failure, and they reconnect. Existing holders renew their leases
 * throughout, and must not be affected.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { BurstStats } from '../clients/connection-burst.child.js'
import { ConnectionBurst } from '../clients/connection-burst.js'
import type { HoldersStats } from '../clients/holders.child.js'
import { Holders } from '../clients/holders.js'
import { Latency } from '../measure/latency.js'
import type { Figure, Target } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { type Certificate, createCertificate } from '../system/certificate.js'
import { CpuLimit, cpuLimitUnavailable } from '../system/cpu-limit.js'

const CLIENTS = 5_000
const WITHIN_MS = 1_000
const HOLDERS = 1_000
const TTL_MS = 10_000
const RENEW_MS = [3_000, 4_000] as const
/** Time for memory to settle once all clients are connected and idle. */
const REST_MS = 5_000
const MB = 1_048_576

/** One server configuration to test. */
interface Variant {
  readonly name: string
  /** CPU limit in cores, or null for no limit. */
  readonly cores: number | null
  readonly tls?: boolean
  /** TLS key exchange. Default: the system's preference, which can cost several times as much as OpenSSL's. */
  readonly curve?: string
}

const VARIANTS: readonly Variant[] = [
  { name: 'no CPU limit', cores: null },
  { name: 'TLS', cores: null, tls: true },
  { name: 'TLS with X25519', cores: null, tls: true, curve: 'X25519' },
  { name: '0.25 cores', cores: 0.25 },
]

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))
const atMost = (times: number): { target: Target } => ({ target: { sense: 'at most', times, of: 'absolute' } })

interface PhaseResult {
  readonly burst: BurstStats
  readonly holders: HoldersStats
  readonly memoryBytes: number
  readonly restBytes: number
}

function figuresOf(bench: Bench, what: string, { burst, holders, memoryBytes, restBytes }: PhaseResult): Figure[] {
  const served = new Latency()
  for (const ms of burst.latenciesMs) served.record(ms)
  const { p50, max } = served.percentiles()
  const [firstError = 'none'] = burst.errors
  const { renewals, lost, rejections, late, health, missed } = holders
  bench.progress(
    `${what}: ${served.count} served, p50 ${p50.toFixed(0)} ms, last ${max.toFixed(0)} ms, ${burst.dials} dials, first error: ${firstError}; ` +
      `renewals p99 ${renewals.p99.toFixed(0)} ms, max ${renewals.max.toFixed(0)} ms, ${lost} lost`,
  )
  return [
    { name: `${what}: time until served, p50`, value: p50 / 1_000, unit: 's' },
    { name: `${what}: time until served, max`, value: max / 1_000, unit: 's', ...atMost(10) },
    { name: `${what}: clients not served`, value: burst.errors.length, unit: '', ...atMost(0) },
    { name: `${what}: connection attempts per client`, value: burst.dials / (served.count || 1), unit: 'x' },
    { name: `${what}: start delay of the last client`, value: burst.lateMs, unit: 'ms' },
    { name: `${what}: renewals by existing holders, p99`, value: renewals.p99, unit: 'ms', ...atMost(1_000) },
    { name: `${what}: renewals by existing holders, max`, value: renewals.max, unit: 'ms' },
    { name: `${what}: renewals rejected or timed out`, value: rejections + late, unit: '' },
    { name: `${what}: leases lost by existing holders`, value: lost, unit: '', ...atMost(0) },
    { name: `${what}: /healthz latency, max`, value: health.max, unit: 'ms' },
    { name: `${what}: /healthz failures`, value: missed, unit: '', ...atMost(0) },
    { name: `${what}: peak RSS`, value: memoryBytes / MB, unit: 'MB' },
    {
      name: `${what}: peak RSS / RSS with all clients idle`,
      value: memoryBytes / restBytes,
      unit: 'x',
      ...atMost(1.5),
    },
  ]
}

async function runVariant(
  bench: Bench,
  { name, cores, curve }: Variant,
  certificate: Certificate | null,
): Promise<Figure[]> {
  const cluster = await bench.startCluster(
    certificate === null ? [] : ['--tls-cert', certificate.cert, '--tls-key', certificate.key],
  )
  const { servers, urls } = cluster
  const max = (each: readonly number[]) => Math.max(...each)
  const rss = async () => max(await Promise.all(servers.map((server) => server.rssBytes())))
  const limits: CpuLimit[] = []
  let holders: Holders | undefined
  let burst: ConnectionBurst | undefined
  try {
    holders = await Holders.start({ urls, count: Math.ceil(HOLDERS / bench.shrink), ttlMs: TTL_MS, renewMs: RENEW_MS })
    burst = await ConnectionBurst.start(urls, Math.max(4, Math.round(CLIENTS / bench.shrink)), curve)
    if (cores !== null) for (const server of servers) limits.push(new CpuLimit(server.pid, cores))
    const runPhase = async (act: () => Promise<BurstStats>) => {
      await holders!.takeStats()
      for (const server of servers) server.watchRss()
      const stats = await act()
      // Wait for the renewals that fell due during the burst.
      await sleep(bench.seconds * 1_000)
      const memoryBytes = max(servers.map((server) => server.rssBytesMax))
      return { burst: stats, holders: await holders!.takeStats(), memoryBytes }
    }
    const connected = await runPhase(() => burst!.connect(WITHIN_MS))
    await sleep(REST_MS)
    const restBytes = await rss()
    const reconnected = await runPhase(() => burst!.cut())
    return [
      ...figuresOf(bench, `${name}, connect`, { ...connected, restBytes }),
      ...figuresOf(bench, `${name}, reconnect`, { ...reconnected, restBytes }),
    ]
  } finally {
    for (const limit of limits) limit.release()
    holders?.close()
    burst?.close()
    await cluster.close()
  }
}

export const connections: Scenario = {
  name: 'connections',
  about: '5,000 clients connect within a second and later reconnect at once, while others renew',
  repeats: 1,
  optIn: true,
  async run(bench) {
    const missing = cpuLimitUnavailable()
    if (missing !== null) bench.note(`Skipped the CPU-limited variant: ${missing}.`)
    const folder = await mkdtemp(join(bench.parent, 'tls-'))
    const certificate = createCertificate(folder)
    if (certificate === null) bench.note('Skipped the TLS variants: cannot create a certificate without openssl.')
    // The clients run in child processes, which read this variable at startup.
    else process.env.NODE_EXTRA_CA_CERTS = certificate.cert
    const figures: Figure[] = []
    try {
      for (const variant of VARIANTS) {
        if ((variant.cores !== null && missing !== null) || (variant.tls && certificate === null)) continue
        figures.push(...(await runVariant(bench, variant, variant.tls ? certificate : null)))
      }
    } finally {
      delete process.env.NODE_EXTRA_CA_CERTS
      await rm(folder, { recursive: true, force: true })
    }
    bench.note(
      'Each library client has its own connection and lease. It counts as served once it has acquired the lease (connect) or renewed it (reconnect).',
    )
    return figures
  },
}
