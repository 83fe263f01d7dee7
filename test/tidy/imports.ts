/**
 * Who may import whom. Rooms are listed with what they may import besides protocol and themselves; a room that is not
 * listed may import nothing, so that a new one has to be given its place first.
 */
import { type Finding, type HouseRule, isSource, isTest } from './rule.js'

export interface Room {
  /** Rooms whose values and types it may import. */
  readonly rooms: readonly string[]
  /** Rooms and packages of which it may import types alone: these vanish when it is compiled. */
  readonly types: readonly string[]
  /** Packages, a `*` at the end standing for anything. */
  readonly packages: readonly string[]
  /** It may load a part of another room without the rest, past its index. */
  readonly parts?: boolean
}

const room = (rooms: string[], types: string[] = [], packages: string[] = []): Room => ({ rooms, types, packages })
const ANY: Room = { ...room(['*'], [], ['*']), parts: true }
const BELOW_MEMBER = [
  'ports',
  'tls',
  'machine',
  'storage',
  'leveldb',
  'peers',
  'log',
  'replica',
  'quota',
  'publish',
  'access',
  'http',
].map((name) => `server/${name}`)
const CLIENT_PACKAGES = ['@leasehold/protocol', 'ws', '@msgpack/msgpack', 'lru-cache', 'node:*']

export const ROOMS: Readonly<Record<string, Room>> = {
  protocol: room([], [], ['@msgpack/msgpack']),
  'server/ports': room([]),
  'server/forecast': room([]),
  // It owns certificates and what is done with them, for both ports.
  'server/tls': room(['server/ports'], [], ['node:*']),
  'server/machine': room([]),
  'server/raft': room([]),
  // The hash of the chains is a computation, no I/O. The machine's shapes are what storage writes down.
  'server/storage': room(['server/ports'], ['server/machine'], ['@msgpack/msgpack', 'node:crypto']),
  // It owns the sockets between members, as http/ owns those of clients.
  'server/peers': room(['server/ports', 'server/tls'], [], ['node:net', 'node:tls']),
  'server/leveldb': room(['server/storage', 'server/ports'], [], ['level', 'classic-level', 'node:*']),
  'server/log': room(['server/raft', 'server/ports'], ['server/machine', 'server/storage']),
  'server/replica': room(['server/machine', 'server/log', 'server/ports'], ['server/storage']),
  'server/quota': room(['server/replica', 'server/ports']),
  'server/publish': room(['server/replica', 'server/ports']),
  'server/intake': room(['server/quota', 'server/replica', 'server/ports'], ['server/storage']),
  'server/access': room(
    ['server/intake', 'server/tls'],
    ['server/machine', 'server/replica', 'server/ports'],
    ['node:crypto', 'jose', 'lru-cache'],
  ),
  'server/session': room(['server/intake'], ['server/publish', 'server/quota', 'server/replica', 'server/ports']),
  'server/http': room(
    ['server/session', 'server/access', 'server/intake', 'server/replica', 'server/forecast'],
    ['server/ports', 'server/tls', 'node:*', 'ws'],
    ['fastify', '@fastify/*', 'typebox', 'typebox/*', 'pino', 'prom-client', '@msgpack/msgpack'],
  ),
  'server/member': { ...room(BELOW_MEMBER, [], ['@leasehold/protocol', 'level', 'node:*']), parts: true },
  'server/cli': ANY,
  'server/bin': ANY,
  client: room([], [], CLIENT_PACKAGES),
  'client/fence': room(['client'], [], CLIENT_PACKAGES),
  'client/ratelimit': room(['client'], [], CLIENT_PACKAGES),
  'client/testing': room(['client'], [], [...CLIENT_PACKAGES, '@leasehold/server/*']),
  packaging: ANY,
  bench: ANY,
  test: ANY,
}

export interface Import {
  readonly line: number
  readonly from: string
  readonly typeOnly: boolean
}

const IMPORT =
  /\b(import|export)\b(\s+type\b)?(?:[^'"`;=()]*?\bfrom)?\s*['"]([^'"]+)['"]|\b(?:import|require)\s*\(\s*['"`]([^'"`]*)/g

/** A line that is nothing but a comment. Nobody writes an import behind one. */
const COMMENT = /^ *(?:\/\/|\/?\*).*$/gm

export function importsOf(text: string): Import[] {
  const code = text.replace(COMMENT, '')
  return [...code.matchAll(IMPORT)].map((match) => ({
    line: code.slice(0, match.index).split('\n').length,
    from: match[3] ?? match[4]!,
    typeOnly: match[2] !== undefined,
  }))
}

/** The room that a file or a folder belongs to: the longest listed one, else its first two segments. */
export function roomOf(path: string): string {
  const segments = path.split('/')
  const two = segments.slice(0, 2).join('/')
  if (two in ROOMS) return two
  const one = segments[0]!
  return one in ROOMS ? one : two
}

const allows = (list: readonly string[], name: string) =>
  list.some((item) => item === name || (item.endsWith('*') && name.startsWith(item.slice(0, -1))))

function directions(path: string, text: string): Finding[] {
  if (!isSource(path) || !path.includes('/')) return []
  const from = roomOf(path)
  const rules = ROOMS[from]
  if (rules === undefined) return [{ line: 1, says: `the room ${from} has no place in the table of imports` }]
  return importsOf(text).flatMap((one) => {
    const says = one.from.startsWith('.') ? relativeFault(path, from, rules, one) : packageFault(from, rules, one)
    return says === null ? [] : [{ line: one.line, says }]
  })
}

function relativeFault(path: string, from: string, rules: Room, one: Import): string | null {
  if (isTest(path) && !one.from.endsWith('.mjs') && !one.from.endsWith('.js')) return 'a relative import ends in .js'
  const target = new URL(one.from, `file:///${path}`).pathname.slice(1)
  const to = roomOf(target)
  if (to === from) return null
  if (!allows(rules.rooms, to) && !(one.typeOnly && allows(rules.types, to))) {
    const types = rules.types.includes(to) ? ' (its types alone: import type)' : ''
    return `${from} must not import ${to}${types}`
  }
  // The parts of the client are one package, and its index brings a socket along that a fence has no use for. Who wires
  // rooms together may load a part of one without the rest.
  const met = !to.startsWith('server/') || target.endsWith('/index.js') || rules.parts === true
  return met ? null : `rooms meet at their index: import ${to}/index.js, not ${target}`
}

function packageFault(from: string, rules: Room, one: Import): string | null {
  if (/^@leasehold\/protocol(?:\/core)?$/.test(one.from) && from !== 'protocol') return null
  if (one.typeOnly && allows(rules.types, one.from)) return null
  return allows(rules.packages, one.from) ? null : `${from} must not import ${one.from}`
}

export const importRule: HouseRule = {
  claim: 'every room imports what the table of imports allows, and nothing else',
  rule: directions,
  planted: [
    { path: 'protocol/x.ts', text: "import { readFileSync } from 'node:fs'" },
    { path: 'protocol/x.ts', text: "import { Machine } from '@leasehold/server/machine'" },
    { path: 'protocol/x.ts', text: "export * from 'lru-cache'" },
    { path: 'server/machine/x.ts', text: "import {\n  a,\n  b,\n} from '../replica/index.js'" },
    { path: 'server/machine/x.ts', text: "import type { Clock } from '../ports/index.js'" },
    { path: 'server/raft/x.ts', text: "const x = await import('node:crypto')" },
    { path: 'server/storage/x.ts', text: "import { Machine } from '../machine/index.js'" },
    { path: 'server/storage/x.ts', text: "import { open } from 'node:fs/promises'" },
    { path: 'server/replica/x.ts', text: "import { sessions } from '../session/index.js'" },
    { path: 'server/http/x.ts', text: "import { StoreImpl } from '../storage/store.js'" },
    { path: 'server/http/x.ts', text: "import { createIntake } from '../intake/intake.js'" },
    { path: 'server/http/x.ts', text: "import { connect } from 'node:net'" },
    { path: 'server/log/x.ts', text: "import { Shell } from '../replica/index.js'" },
    { path: 'server/member/x.ts', text: "import { commands } from '../cli/index.js'" },
    { path: 'server/newroom/x.ts', text: 'export const x = 1' },
    { path: 'client/x.ts', text: "import 'fastify'" },
    { path: 'client/x.ts', text: "import { Machine } from '@leasehold/server/machine'" },
    { path: 'client/x.ts', text: "import { world } from './testing/index.js'" },
    { path: 'client/fence/x.ts', text: "import type { FastifyInstance } from 'fastify'" },
  ],
  innocent: [
    { path: 'client/fence/x.ts', text: "import { LeaseholdError } from '../errors.js'" },
    { path: 'protocol/x.ts', text: "// import 'node:fs'\nimport { Encoder } from '@msgpack/msgpack'\nimport './y.js'" },
    { path: 'server/storage/x.ts', text: "import type { Entry } from '../machine/index.js'" },
    { path: 'server/machine/x.ts', text: "import { LIMITS } from '@leasehold/protocol'\nconst s = `from 'x'`" },
    { path: 'client/testing/x.ts', text: "import { Machine } from '@leasehold/server/machine'" },
    { path: 'server/cli/x.ts', text: "import pino from 'pino'\nimport { a } from '../http/telemetry.js'" },
  ],
}
