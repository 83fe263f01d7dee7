/**
 * Child process of `PoolWatchers`: many clients that watch one pool. They are bare sockets, because only what the
 * cluster sends is measured. Counts frames and bytes, and records when the last client received each map version. A
 * client that loses its connection moves to the next member after a random delay.
 */
import { randomBytes } from 'node:crypto'
import { decodeMap, encodeHello, FRAME_KIND, OP, openFrame, RequestFrameWriter } from '@leasehold/protocol'
import WebSocket from 'ws'

export interface WatchersConfig {
  readonly urls: readonly string[]
  readonly pool: string
  readonly count: number
}

export interface WatchersStats {
  readonly frames: number
  readonly bytes: number
  /** Estimate of the server's socket writes: frames that reach a client together count as one. */
  readonly reads: number
  readonly open: number
  /** For each map version: how many clients received it, and when the last of them did. */
  readonly versions: readonly (readonly [version: number, clients: number, lastMs: number])[]
  readonly dials: number
}

const DEADLINE_MS = 30_000
const RETRY_MS = 2_000

const stats = { frames: 0, bytes: 0, reads: 0, open: 0, dials: 0 }
const versions = new Map<number, { clients: number; lastMs: number }>()

function watch({ urls, pool }: WatchersConfig, number: number): void {
  let at = number
  let readMs = 0
  let latestVersion = 0
  const dial = () => {
    stats.dials++
    const url = urls[at++ % urls.length]!
    const socket = new WebSocket(`${url.replace(/^http/, 'ws')}/v1/session`, { perMessageDeflate: false })
    const sessionId = randomBytes(16).toString('hex')
    socket.on('open', () => {
      stats.open++
      socket.send(encodeHello({ clientName: `w${number}`, sessionId, lowestUnanswered: 1, credential: null }))
      const writer = new RequestFrameWriter()
      writer.add(OP.poolWatch, 1, 1, DEADLINE_MS, [pool])
      socket.send(writer.take())
      socket.once('close', () => stats.open--)
    })
    socket.on('message', (data: Buffer) => {
      const { kind } = openFrame(data)
      if (kind !== FRAME_KIND.map && kind !== FRAME_KIND.states) return
      stats.frames++
      stats.bytes += data.length
      const nowMs = Date.now()
      if (nowMs - readMs > 5) stats.reads++
      readMs = nowMs
      if (kind !== FRAME_KIND.map) return
      const { version } = decodeMap(data).map
      if (version <= latestVersion) return
      latestVersion = version
      const seen = versions.get(version) ?? { clients: 0, lastMs: 0 }
      versions.set(version, { clients: seen.clients + 1, lastMs: nowMs })
    })
    socket.on('error', () => {})
    socket.on('close', () => setTimeout(dial, Math.random() * RETRY_MS))
  }
  dial()
}

process.on('message', (message: WatchersConfig | 'report') => {
  if (message !== 'report') {
    for (let i = 0; i < message.count; i++) setTimeout(() => watch(message, i), (i * 4_000) / message.count)
    return
  }
  const all = [...versions].map(([version, { clients, lastMs }]) => [version, clients, lastMs] as const)
  process.send!({ ...stats, versions: all } satisfies WatchersStats)
})
process.once('disconnect', () => process.exit(0))
