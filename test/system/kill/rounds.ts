/**
 * Runs the rounds of a kill test. Each round starts a real server on the same data directory, puts it under load, and
 * sends it SIGKILL at a random time.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { ERRORS, OK, OP, OPERATIONS } from '@leasehold/protocol'
import { type Server, startServer } from '../../support/process.js'
import { seededDraw } from '../../support/random.js'
import { rawRead } from '../../support/raw-read.js'
import { RawSession } from '../../support/raw-session.js'
import { fetchHistory } from '../chaos/fetch-histories.js'
import type { KillHistory } from './history.js'
import { Recorder } from './recorder.js'
import { KillClient, LeaseWorker, runContender, runUncontendedWorker, StoppedError } from './workload.js'

const CLIENTS = 4
const UNCONTENDED_WORKERS = 8
const CONTENDERS = 3
const CONTENDED_NAMES = 2
const READS_MAX = 200
const ROUND_MS_MAX = 120_000

export interface RoundsOptions {
  readonly rounds: number
  readonly seed: number
  readonly dataPath: string
  readonly acknowledgedMin: number
  /** For the server. Tests use them to inject a bug. */
  readonly nodeFlags?: readonly string[]
}

export interface Round {
  readonly acknowledged: number
  /** Requests in flight at the time of the kill. */
  readonly unanswered: number
  /** How long the server took to start. */
  readonly startMs: number
}

export interface KillResult {
  readonly history: KillHistory
  readonly rounds: readonly Round[]
}

export async function runKillRounds(options: RoundsOptions): Promise<KillResult> {
  const random = seededDraw(options.seed)
  const recorder = new Recorder()
  const clients = Array.from({ length: CLIENTS }, (_, i) => new KillClient(`client-${i}`, i + 1))
  const workers = runWorkers(clients, recorder, random)
  const rounds: Round[] = []
  let server: Server | null = null
  try {
    for (let number = 0; number < options.rounds; number++) {
      const startedMs = recorder.now()
      server = await startServer(options.dataPath, [], options)
      const startMs = recorder.now() - startedMs
      if (number > 0) await readRecentLeases(server.url, recorder)
      const before = recorder.acknowledged
      await Promise.all(clients.map((client) => client.connect(server!.url)))
      const unanswered = await killUnderLoad(server, clients, recorder, before + options.acknowledgedMin, random)
      rounds.push({ acknowledged: recorder.acknowledged - before, unanswered, startMs })
    }
    for (const client of clients) client.stop()
    await workers
    server = await startServer(options.dataPath, [], options)
    await readRecentLeases(server.url, recorder)
    const history = recorder.history(await fetchHistory(server.url))
    await server.end('SIGTERM')
    return { history, rounds }
  } finally {
    for (const client of clients) client.stop()
    await server?.end('SIGKILL')
    await workers
  }
}

/** Runs all workers until they stop. Rejects if one fails with anything other than `StoppedError`. */
async function runWorkers(clients: readonly KillClient[], recorder: Recorder, random: () => number): Promise<void> {
  const workers: Promise<never>[] = []
  const createWorker = (client: KillClient, holder: string, ttlMs: number): LeaseWorker =>
    new LeaseWorker({ client, recorder, random: seededDraw(Math.floor(random() * 2 ** 31)), holder, ttlMs })
  for (const client of clients) {
    for (let i = 0; i < UNCONTENDED_WORKERS; i++) {
      // Leases with the short TTL sometimes expire around a restart.
      const ttlMs = i % 4 === 0 ? 400 : 10_000
      workers.push(
        runUncontendedWorker(createWorker(client, `${client.name}/solo-${i}`, ttlMs), `kill/${client.name}/${i}`),
      )
    }
  }
  for (let n = 0; n < CONTENDED_NAMES; n++) {
    const holders = clients.flatMap((client) =>
      Array.from({ length: CONTENDERS }, (_, i) => `${client.name}/contender-${n}-${i}`),
    )
    for (const holder of holders) {
      const client = clients.find(({ name }) => holder.startsWith(`${name}/`))!
      workers.push(runContender(createWorker(client, holder, 1_500), `kill/contended/${n}`, holders))
    }
  }
  const ends = await Promise.allSettled(workers)
  for (const end of ends) if (end.status === 'rejected' && !(end.reason instanceof StoppedError)) throw end.reason
}

/** Waits for enough acknowledgements, then kills the server at a random time. Returns the requests in flight. */
async function killUnderLoad(
  server: Server,
  clients: readonly KillClient[],
  recorder: Recorder,
  enough: number,
  random: () => number,
): Promise<number> {
  const endMs = recorder.now() + ROUND_MS_MAX
  const inFlight = (): number => clients.reduce((sum, client) => sum + client.pending, 0)
  while (recorder.acknowledged < enough) {
    if (recorder.now() > endMs) throw new Error(`only ${recorder.acknowledged} of ${enough} acknowledgements in time`)
    await sleep(2)
  }
  await sleep(random() * 80)
  while (inFlight() === 0) await sleep(0)
  const unanswered = inFlight()
  process.kill(server.pid, 'SIGKILL')
  await server.done
  return unanswered
}

/** Reads the most recently used leases from the restarted server. */
async function readRecentLeases(url: string, recorder: Recorder): Promise<void> {
  const session = await RawSession.connect(url, 'reader', 'e'.repeat(32))
  const names = [...new Set(recorder.requests.slice(-READS_MAX * 10).map(({ name }) => name))].slice(-READS_MAX)
  const sentMs = recorder.now()
  await Promise.all(
    names.map(async (name) => {
      const { code, fields } = await rawRead(session, OP.get, [name])
      if (code !== OK && code !== ERRORS.LEASE_NOT_FOUND.wire) throw new Error(`get ${name}: ${code} ${fields}`)
      const view = code === OK ? OPERATIONS.get.reply.decode(fields).lease : null
      recorder.reads.push({ name, token: view?.token ?? null, sentMs, answeredMs: recorder.now() })
    }),
  )
  session.terminate()
}
