/**
 * Driver for Redis with a Lua token bucket: one Debian redis-server, appendonly with an fsync every second (so a crash
 * loses up to a second of decisions). Speaks RESP directly, and pipelines the requests of one event-loop iteration.
 */
import { existsSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import type { Done, Unit } from '../load/driver.js'
import { freePorts } from '../system/ports.js'
import { CompetitorProcess, waitUntilReady } from './process.js'

const REDIS = '/usr/bin/redis-server'
const CRLF = '\r\n'

/** Keeps the level and last refill time (server clock, microseconds) in a hash. Returns 1 if admitted, else 0. */
const BUCKET = `
local t = redis.call('TIME')
local now = t[1] * 1000000 + t[2]
local rate, burst, cost = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local kept = redis.call('HMGET', KEYS[1], 'level', 'at')
local level = tonumber(kept[1]) or burst
local at = tonumber(kept[2]) or now
level = math.min(burst, level + (now - at) * rate / 1000000)
local admitted = level >= cost and 1 or 0
if admitted == 1 then level = level - cost end
redis.call('HSET', KEYS[1], 'level', level, 'at', now)
return admitted`

/** One RESP connection. Parses only single-line replies: integers, simple strings and bulk strings. */
class Connection {
  readonly #socket: Socket
  readonly #pending: ((onReply: string) => void)[] = []
  #head = 0
  #out = ''
  #text = ''
  readonly #flush = () => {
    this.#socket.write(this.#out)
    this.#out = ''
  }

  private constructor(socket: Socket) {
    this.#socket = socket
    socket.setNoDelay(true)
    socket.setEncoding('latin1')
    socket.on('data', (text: string) => this.#onData(text))
    socket.on('error', () => socket.destroy())
  }

  static open(port: number): Promise<Connection> {
    return new Promise((resolve, reject) => {
      const socket = connect(port, '127.0.0.1', () => resolve(new Connection(socket)))
      socket.once('error', reject)
    })
  }

  send(args: readonly string[], onReply: (text: string) => void): void {
    this.#pending.push(onReply)
    if (this.#out === '') queueMicrotask(this.#flush)
    let command = `*${args.length}${CRLF}`
    for (const arg of args) command += `$${Buffer.byteLength(arg)}${CRLF}${arg}${CRLF}`
    this.#out += command
  }

  #onData(text: string): void {
    this.#text += text
    let from = 0
    for (let at = this.#text.indexOf(CRLF, from); at >= 0; at = this.#text.indexOf(CRLF, from)) {
      const line = this.#text.slice(from, at)
      from = at + 2
      // Skip the length prefix of a bulk string.
      if (line.startsWith('$')) continue
      this.#pending[this.#head++]!(line.startsWith(':') || line.startsWith('+') ? line.slice(1) : line)
    }
    this.#text = this.#text.slice(from)
    if (this.#head < 4_096) return
    this.#pending.splice(0, this.#head)
    this.#head = 0
  }

  close(): void {
    this.#socket.destroy()
  }
}

export class RedisBuckets {
  readonly #process: CompetitorProcess
  readonly #folder: string
  readonly #connections: readonly Connection[]
  readonly #script: string

  private constructor(server: CompetitorProcess, folder: string, connections: readonly Connection[], script: string) {
    this.#process = server
    this.#folder = folder
    this.#connections = connections
    this.#script = script
  }

  static unavailableReason(): string | null {
    return existsSync(REDIS) ? null : 'Redis is not installed (Debian: redis-server)'
  }

  static async start(parent: string, count: number): Promise<RedisBuckets> {
    const folder = await mkdtemp(join(parent, 'redis-'))
    const [port] = (await freePorts(1)) as [number]
    const flags = ['--port', String(port), '--bind', '127.0.0.1', '--dir', folder, '--save', '']
    const server = new CompetitorProcess(REDIS, [...flags, '--appendonly', 'yes', '--appendfsync', 'everysec'], folder)
    const connections: Connection[] = []
    try {
      await waitUntilReady([server], async () => {
        while (connections.length < count) connections.push(await Connection.open(port))
        return true
      })
      const script = await new Promise<string>((resolve) => connections[0]!.send(['SCRIPT', 'LOAD', BUCKET], resolve))
      return new RedisBuckets(server, folder, connections, script)
    } catch (error) {
      for (const connection of connections) connection.close()
      await server.close()
      await rm(folder, { recursive: true, force: true })
      throw error
    }
  }

  /** Each unit is one rate-limit decision, on the bucket that `key` names. */
  takes(key: (n: number) => string, ratePerS: number, burst: number): Unit {
    let n = 0
    const [rate, full] = [String(ratePerS), String(burst)]
    return (slot: number, done: Done) => {
      const args = ['EVALSHA', this.#script, '1', key(n++), rate, full, '1']
      this.#connections[slot % this.#connections.length]!.send(args, (text) => done(text === '1' || text === '0'))
    }
  }

  async close(): Promise<void> {
    for (const connection of this.#connections) connection.close()
    await this.#process.close()
    await rm(this.#folder, { recursive: true, force: true })
  }
}
