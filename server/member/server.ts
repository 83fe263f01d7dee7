/**
 * Starts a member: opens the disk, store, log, replica and HTTP API in this order, and closes them in reverse. It
 * serves no request before recovery has finished, and leaves nothing open if startup fails.
 */
import type { AddressInfo } from 'node:net'
import { putFirstKey } from '../access/index.js'
import type { ServerTelemetry } from '../http/index.js'
import { LevelDisk } from '../leveldb/disk.js'
import { RaftLog } from '../log/index.js'
import { Machine } from '../machine/index.js'
import { PeerListener, type Sockets } from '../peers/index.js'
import { createPublisher } from '../publish/index.js'
import { createQuotas } from '../quota/index.js'
import { defaultBudgetBytes, ReplicaLifecycle, type RetentionOptions } from '../replica/index.js'
import { HEADROOM, Headroom, openStore, type Store } from '../storage/index.js'
import type { TlsPaths } from '../tls/index.js'
import type { Address } from './address.js'
import { type AuthOptions, awaitsOf, entranceOf } from './auth-config.js'
import { backupStream } from './backup-stream.js'
import { isEmpty } from './bootstrap.js'
import { portsOf } from './certificates.js'
import { realClock } from './clock.js'
import { addressText } from './cluster-list.js'
import { connectionLimits, openFilesMax } from './connection-limit.js'
import { watchLoop } from './event-loop-stall.js'
import { oldGenerationBytes } from './heap-limit.js'
import { type LifecycleSettings, MemberLifecycle } from './member-lifecycle.js'
import { ALONE, type Peering } from './peering.js'
import { realRandom } from './random.js'
import { StartupResponder } from './startup-responder.js'

/** How long a stopping member waits to return its unspent quota tokens. */
const GIVE_BACK_MS_MAX = 1_000

/** The listen backlog, capped by the kernel. A client that finds it full retries only after a second. */
const BACKLOG = 8_192

export interface ServerConfig extends AuthOptions, LifecycleSettings {
  readonly memberId: string
  readonly dataPath: string
  /** TLS files for the peer port, including the CA. If omitted, peers are not authenticated. */
  readonly peerTls?: TlsPaths
  /** If omitted, the server is standalone. */
  readonly peering?: Peering
  readonly version: string
  readonly telemetry: ServerTelemetry
  /** Maximum age of the history. Defaults to the replica's. */
  readonly auditAgeMs?: number
  /** Maximum size of the history. Defaults to the replica's. */
  readonly auditBytes?: number
  /** Below this much free disk space, space-consuming writes are rejected. Defaults to `HEADROOM.lowBytes`. */
  readonly diskLowBytes?: number
  /** This member's memory budget for the replicated state. Default: a share of its heap. */
  readonly stateBytesMax?: number
  /** Maximum number of buckets across all per-key quotas. */
  readonly quotaKeysMax?: number
  /** Called on errors such as a failed write or hung disk. Earlier replies remain valid, but the process must exit. */
  readonly fatal: (error: Error) => void
}

export interface RunningServer {
  /** The URL of the client port. */
  readonly url: string
  /** Stops accepting work, then finishes and persists what was accepted. Idempotent. */
  close(): Promise<void>
}

/** The server cannot listen on an address. */
export class ListenError extends Error {
  override readonly name = 'ListenError'
}

/** Resolves once the server is serving. Throws StorageError, ListenError, PeeringError or TlsFault. */
export async function startServer(config: ServerConfig): Promise<RunningServer> {
  const open: (() => Promise<void>)[] = []
  const closeAll = async () => {
    for (let close = open.pop(); close !== undefined; close = open.pop()) await close()
  }
  try {
    const url = await opened(config, (close) => void open.push(close))
    let closing: Promise<void> | null = null
    const close = () => {
      closing ??= closeAll()
      return closing
    }
    return { url, close }
  } catch (error) {
    await closeAll().catch(() => undefined)
    throw error
  }
}

/** Opens each component and registers its cleanup. Resolves with the URL of the client port. */
async function opened(config: ServerConfig, closing: (close: () => Promise<void>) => void): Promise<string> {
  const { memberId, telemetry, fatal, peering = ALONE } = config
  // Before the directory is touched: a port in use should not leave a new directory behind.
  const { port, sockets } = await portsOf(config, closing)
  const { firstKey, auth, originRules } = await entranceOf(config, telemetry, closing)
  const lobby = new StartupResponder(config.address, port)
  await lobby.open().catch(cannotListen(config.address, '--listen'))
  closing(() => lobby.close())
  const machine = new Machine()
  const disk = new LevelDisk(config.dataPath)
  closing(() => disk.close())
  const shared = { clock: realClock, random: realRandom, telemetry, memberId }
  const door = await openDoor(peering, sockets, telemetry)
  if (door !== null) closing(() => door.close())
  const lifecycle = lifecycleOf(config, disk, door, lobby)
  const empty = await isEmpty(disk)
  // During recovery, refuse connections: clients then fail over at once instead of waiting.
  if (!empty && config.address.port !== 0) await lobby.close()
  // Loading the HTTP module is the slowest step besides recovery, so it overlaps with bootstrap and recovery.
  const loading = import('../http/index.js')
  if (empty) {
    await lifecycle.bootstrapOrJoin()
    lobby.say('starting')
  }
  const store: Store = await openStore(disk, { tables: machine.tables, fatal, memberId })
  closing(() => store.close())
  for (const notice of store.recovered.notices) telemetry.log('warn', 'damage found', { notice })
  const log = new RaftLog({ store, fatal, ...(await lifecycle.links(store, machine)), ...shared })
  const { createHttp } = await loading
  const replica = new ReplicaLifecycle({
    log,
    store,
    machine,
    fatal,
    headroom: headroomOf(store, config),
    url: advertisedUrl(config, lobby.address),
    peerUrl: door === null ? '' : peering.advertised,
    ...retentionOf(config),
    stateBytesMax: config.stateBytesMax ?? defaultBudgetBytes(oldGenerationBytes()),
    ...shared,
  })
  closing(() => replica.close())
  closing(async () => lifecycle.close())
  const peers = lifecycle.peerPort(replica)
  const quotas = createQuotas({ replica, ...keysOf(config, disk), ...shared })
  closing(() => quotas.close(realClock.monotonicMs() + GIVE_BACK_MS_MAX))
  const publisher = createPublisher({ replica, ...shared })
  closing(async () => publisher.close())
  const http = await createHttp({
    replica,
    quotas,
    publisher,
    auth,
    originRules,
    info: { version: config.version, ...(config.advertise !== undefined && { url: config.advertise }) },
    metrics: telemetry,
    ...(port !== null && { port }),
    limits: connectionLimits(openFilesMax()),
    backup: async () => backupStream(await log.currentSnapshot()),
    ...(peers !== null && { peers }),
    ...shared,
  })
  closing(async () => void (await http.close()))
  watchProcess(telemetry, closing)
  // Start only after everything is loaded: a long event-loop stall would drop the peer links.
  await lifecycle.start(replica)
  await quotas.load()
  const stopFirstKey = firstKey && putFirstKey(firstKey, replica, realClock, telemetry)
  closing(async () => stopFirstKey?.())
  warnOfGaps(config, replica.state.access.enabled, door !== null)
  await lobby.close()
  await http.listen({ ...lobby.address, backlog: BACKLOG }).catch(cannotListen(config.address, '--listen'))
  return urlOf(schemeOf(config), http.server.address() as AddressInfo)
}

/** The storage and capacity for the buckets of per-key quotas. */
function keysOf({ quotaKeysMax }: ServerConfig, disk: LevelDisk) {
  const keyFiles = { read: disk.readFile.bind(disk), replace: disk.replaceFile.bind(disk) }
  return { keyFiles, ...(quotaKeysMax !== undefined && { keysMax: quotaKeysMax }) }
}

/** Warns about an incomplete security setup. */
function warnOfGaps(config: ServerConfig, on: boolean, linked: boolean): void {
  const { telemetry } = config
  const awaits = awaitsOf(config)
  if (!on && awaits === 'operator')
    telemetry.log('warn', 'no requests are served until authentication is enabled', {
      help: 'run "leasehold access init" on this machine',
    })
  if (!on && awaits === undefined && config.issuer !== undefined)
    telemetry.log('warn', 'JWTs are ignored until authentication is enabled', { help: 'run "leasehold access init"' })
  if ((on || awaits !== undefined) && linked && config.peerTls === undefined)
    telemetry.log('warn', 'the peer port has no TLS and bypasses authentication', { help: '--peer-tls-cert' })
}

function watchProcess(telemetry: ServerTelemetry, closing: (close: () => Promise<void>) => void): void {
  telemetry.gauge('heap_limit_bytes', oldGenerationBytes())
  const stall = watchLoop(realClock)
  closing(async () => stall.close())
  telemetry.beforeReading(() => telemetry.gauge('loop_stall_seconds', stall.take()))
}

function lifecycleOf(
  config: ServerConfig,
  disk: LevelDisk,
  door: PeerListener | null,
  lobby: StartupResponder,
): MemberLifecycle {
  return new MemberLifecycle({
    ...config,
    disk,
    door,
    peering: config.peering ?? ALONE,
    authenticated: config.peerTls !== undefined,
    random: realRandom,
    lobby: { say: (why) => lobby.say(why), open: () => lobby.open().catch(cannotListen(lobby.address, '--listen')) },
  })
}

function headroomOf(store: Store, { telemetry, diskLowBytes: lowBytes = HEADROOM.lowBytes }: ServerConfig): Headroom {
  const enoughBytes = lowBytes + (HEADROOM.enoughBytes - HEADROOM.lowBytes)
  const freeBytes = async () => {
    const free = await store.freeBytes()
    telemetry.gauge('disk_free_bytes', free)
    return free
  }
  return new Headroom(freeBytes, { lowBytes, enoughBytes })
}

function retentionOf({ auditAgeMs, auditBytes }: ServerConfig): RetentionOptions {
  return { ...(auditAgeMs !== undefined && { auditAgeMs }), ...(auditBytes !== undefined && { auditBytes }) }
}

/** Opens the peer port; null for a standalone server. Throws ListenError. */
async function openDoor(
  { listen }: Peering,
  sockets: Sockets | null,
  telemetry: ServerTelemetry,
): Promise<PeerListener | null> {
  if (listen === null) return null
  const door = new PeerListener({ listen, clock: realClock, telemetry, ...(sockets !== null && { sockets }) })
  await door.open().catch(cannotListen(listen, '--peer-listen'))
  return door
}

const schemeOf = ({ tls }: ServerConfig): string => (tls === undefined ? 'http' : 'https')

/** The URL that clients should use, or '' if it is unknown because the member listens on a wildcard address. */
function advertisedUrl(config: ServerConfig, listening: Address): string {
  if (config.advertise !== undefined) return config.advertise
  const anywhere = listening.host === '0.0.0.0' || listening.host === '::'
  return anywhere ? '' : `${schemeOf(config)}://${addressText(listening)}`
}

const cannotListen = (address: Address, flag: string) => (error: NodeJS.ErrnoException) => {
  throw listenError(address, error, flag)
}

function listenError(address: Address, error: NodeJS.ErrnoException, flag: string): ListenError {
  const at = addressText(address)
  const what: Record<string, string> = {
    EADDRINUSE: `${at} is in use: end the process that listens there, or choose another address (${flag})`,
    EACCES: `no permission to listen on ${at}: choose a port of 1024 or higher (${flag})`,
    EADDRNOTAVAIL: `${at} is not an address of this machine: choose another one (${flag})`,
    ENOTFOUND: `cannot resolve ${address.host}: choose another address (${flag})`,
  }
  return new ListenError(what[error.code ?? ''] ?? `cannot listen on ${at}: ${error.message}`, { cause: error })
}

function urlOf(scheme: string, { address, family, port }: AddressInfo): string {
  return `${scheme}://${family === 'IPv6' ? `[${address}]` : address}:${port}`
}
