/** A DNS server for A records. Like cluster DNS, it caches answers, so a record can be stale or missing for a while. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'

/** The default TTL of CoreDNS's Kubernetes records, for both positive and negative answers. */
const CACHE_MS = 5_000
const HEADER_BYTES = 12
const TYPE_A = 1
/** An authoritative response with recursion available; the low bits are the response code. */
const FLAGS = { found: 0x8580, missing: 0x8583 } as const

/** Serves until the process exits. `lookup` returns a name's current addresses. */
export async function serveDns(address: string, lookup: (name: string) => readonly string[]): Promise<void> {
  const cache = new Map<string, { readonly addresses: readonly string[]; readonly untilMs: number }>()
  const resolve = (name: string): readonly string[] => {
    const nowMs = performance.now()
    if ((cache.get(name)?.untilMs ?? 0) <= nowMs)
      cache.set(name, { addresses: lookup(name), untilMs: nowMs + CACHE_MS })
    return cache.get(name)!.addresses
  }
  const socket = createSocket('udp4', (query, from) => socket.send(answer(query, resolve), from.port, from.address))
  await once(socket.bind(53, address), 'listening')
  socket.unref()
}

function answer(query: Buffer, resolve: (name: string) => readonly string[]): Buffer {
  const labels: string[] = []
  let at = HEADER_BYTES
  for (; query[at] !== 0; at += query[at]! + 1) labels.push(query.toString('latin1', at + 1, at + 1 + query[at]!))
  const addresses = resolve(labels.join('.').toLowerCase())
  // Each record points back to the question's name, and has class IN, a TTL of 5 s and 4 bytes of data.
  const record = (ip: string) => Buffer.of(0xc0, 12, 0, TYPE_A, 0, 1, 0, 0, 0, 5, 0, 4, ...ip.split('.').map(Number))
  const records = query.readUInt16BE(at + 1) === TYPE_A ? addresses.map(record) : []
  const response = Buffer.concat([query.subarray(0, at + 5), ...records])
  response.writeUInt16BE(addresses.length > 0 ? FLAGS.found : FLAGS.missing, 2)
  response.writeUInt16BE(records.length, 6)
  response.fill(0, 8, HEADER_BYTES)
  return response
}
