/**
 * Five thousand clients come to a member within one second, as when everything is deployed anew; later all of their connections are cut at once, as
 * when a network fails, and they come back. Others renew their leases all the while, and must not notice.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { GuestsTold } from '../clients/connection-burst.child.js'
import { ConnectionBurst } from '../clients/connection-burst.js'
import type { HoldersTold } from '../clients/holders.child.js'
import { Holders } from '../clients/holders.js'
import { Latency } from '../measure/latency.js'
import type { Figure, Target } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { type Certificate, certificateIn } from '../system/certificate.js'
import { CpuLimit, cpuLimitMissing } from '../system/cpu-limit.js'

const GUESTS = 5_000
const WITHIN_MS = 1_000
const HOLDERS = 1_000
const TTL_MS = 10_000
const RENEW_MS = [3_000, 4_000] as const
/** Connected and at rest, memory is what it will be after so long. */
const REST_MS = 5_000
const MB = 1_048_576

/** How the member is met. */
interface Way {
  readonly name: string
  /** Of a core; null: as much as it likes. */
  readonly cores: number | null
  readonly tls?: boolean
  /** Left out: the key exchange that the system prefers, which may cost several times as much as OpenSSL's own first choice. */
  readonly curve?: string
}

const WAYS: readonly Way[] = [
  { name: 'whole core', cores: null },
  { name: 'TLS', cores: null, tls: true },
  { name: 'TLS with X25519', cores: null, tls: true, curve: 'X25519' },
  { name: 'quarter of a core', cores: 0.25 },
]

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))
const atMost = (times: number): { target: Target } => ({ target: { sense: 'at most', times, of: 'absolute' } })

interface Seen {
  readonly guests: GuestsTold
  readonly holders: HoldersTold
  readonly memoryBytes: number
  readonly restBytes: number
}

function figuresOf(bench: Bench, what: string, { guests, holders, memoryBytes, restBytes }: Seen): Figure[] {
  const served = new Latency()
  for (const ms of guests.tookMs) served.record(ms)
  const { p50, max } = served.percentiles()
  const [trouble = 'none'] = guests.troubles
  const { renewals, lost, refusals, late, health, missed } = holders
  bench.say(
    `${what}: ${served.count} served, p50 ${p50.toFixed(0)} ms, last ${max.toFixed(0)} ms, ${guests.dials} dials, trouble: ${trouble}; ` +
      `renewals p99 ${renewals.p99.toFixed(0)} ms, worst ${renewals.max.toFixed(0)} ms, ${lost} lost`,
  )
  return [
    { name: `${what}: half are served within`, value: p50 / 1_000, unit: 's' },
    { name: `${what}: all are served within`, value: max / 1_000, unit: 's', ...atMost(10) },
    { name: `${what}: not served`, value: guests.troubles.length, unit: '', ...atMost(0) },
    { name: `${what}: connections made for each`, value: guests.dials / (served.count || 1), unit: 'x' },
    { name: `${what}: the last one began late by`, value: guests.lateMs, unit: 'ms' },
    { name: `${what}: renewals of others, p99`, value: renewals.p99, unit: 'ms', ...atMost(1_000) },
    { name: `${what}: renewals of others, worst`, value: renewals.max, unit: 'ms' },
    { name: `${what}: renewals refused or late`, value: refusals + late, unit: '' },
    { name: `${what}: leases of others lost`, value: lost, unit: '', ...atMost(0) },
    { name: `${what}: /healthz, worst`, value: health.max, unit: 'ms' },
    { name: `${what}: /healthz without an answer`, value: missed, unit: '', ...atMost(0) },
    { name: `${what}: memory, most`, value: memoryBytes / MB, unit: 'MB' },
    { name: `${what}: memory, most / at rest with all`, value: memoryBytes / restBytes, unit: 'x', ...atMost(1.5) },
  ]
}

async function meet(bench: Bench, { name, cores, curve }: Way, certificate: Certificate | null): Promise<Figure[]> {
  const cluster = await bench.startCluster(
    certificate === null ? [] : ['--tls-cert', certificate.cert, '--tls-key', certificate.key],
  )
  const { servers, urls } = cluster
  const most = (each: readonly number[]) => Math.max(...each)
  const rss = async () => most(await Promise.all(servers.map((server) => server.rssBytes())))
  const limits: CpuLimit[] = []
  let holders: Holders | undefined
  let guests: ConnectionBurst | undefined
  try {
    holders = await Holders.start({ urls, count: Math.ceil(HOLDERS / bench.shrink), ttlMs: TTL_MS, renewMs: RENEW_MS })
    guests = await ConnectionBurst.start(urls, Math.max(4, Math.round(GUESTS / bench.shrink)), curve)
    if (cores !== null) for (const server of servers) limits.push(new CpuLimit(server.pid, cores))
    const during = async (act: () => Promise<GuestsTold>) => {
      await holders!.told()
      for (const server of servers) server.watchRss()
      const told = await act()
      // The last ones to renew were due while the others came.
      await sleep(bench.seconds * 1_000)
      const memoryBytes = most(servers.map((server) => server.rssBytesMax))
      return { guests: told, holders: await holders!.told(), memoryBytes }
    }
    const came = await during(() => guests!.come(WITHIN_MS))
    await sleep(REST_MS)
    const restBytes = await rss()
    const back = await during(() => guests!.cut())
    return [
      ...figuresOf(bench, `${name}, they come`, { ...came, restBytes }),
      ...figuresOf(bench, `${name}, all cut`, { ...back, restBytes }),
    ]
  } finally {
    for (const limit of limits) limit.release()
    holders?.close()
    guests?.close()
    await cluster.close()
  }
}

export const connections: Scenario = {
  name: 'connections',
  about: '5,000 clients come within a second, and later come back all at once, while others renew',
  repeats: 1,
  apart: true,
  async run(bench) {
    const missing = cpuLimitMissing()
    if (missing !== null) bench.note(`Left out, with a part of a core: ${missing}.`)
    const folder = await mkdtemp(join(bench.parent, 'tls-'))
    const certificate = certificateIn(folder)
    if (certificate === null) bench.note('Left out, over TLS: there is no openssl to make a certificate.')
    // Clients are processes of their own, and trust it from their start.
    else process.env.NODE_EXTRA_CA_CERTS = certificate.cert
    const figures: Figure[] = []
    try {
      for (const way of WAYS) {
        if ((way.cores !== null && missing !== null) || (way.tls && certificate === null)) continue
        figures.push(...(await meet(bench, way, way.tls ? certificate : null)))
      }
    } finally {
      delete process.env.NODE_EXTRA_CA_CERTS
      await rm(folder, { recursive: true, force: true })
    }
    bench.note(
      'Each client of the library has a connection and a lease of its own. It is served once it has its lease, or has renewed it.',
    )
    return figures
  },
}
