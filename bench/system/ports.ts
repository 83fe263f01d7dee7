/**
 * Finds free loopback ports for child processes that need their port in advance. The ports are below the ephemeral
 * range, so that no outgoing connection takes one first. Each calling process searches a range chosen by its PID, so
 * that concurrent callers rarely collide.
 */
import { once } from 'node:events'
import { createServer, type Server } from 'node:net'

/** The ranges lie above common service ports and below 32,768, where Linux's ephemeral ports start. */
const FIRST = 10_000
const PORTS_PER_PROCESS = 40
const PROCESSES = 560
const TRIES = 20

/** Offset of the next candidate. It rotates, so that a port is reused only after all the others. */
let next = 0

/** Returns `count` consecutive free ports, or throws. */
export async function freePorts(count: number): Promise<number[]> {
  if (count > PORTS_PER_PROCESS) throw new RangeError(`cannot find ${count} ports: the maximum is ${PORTS_PER_PROCESS}`)
  const base = FIRST + (process.pid % PROCESSES) * PORTS_PER_PROCESS
  for (let tried = 0; tried < TRIES; tried++) {
    if (next + count > PORTS_PER_PROCESS) next = 0
    const ports = Array.from({ length: count }, (_, at) => base + next + at)
    next += count
    if (await areFree(ports)) return ports
  }
  throw new Error(`cannot find ${count} consecutive free ports from ${base}`)
}

async function areFree(ports: readonly number[]): Promise<boolean> {
  const probes: Server[] = []
  try {
    for (const port of ports) {
      const probe = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1')
      probes.push(probe)
      await once(probe, 'listening')
    }
    return true
  } catch {
    return false
  } finally {
    await Promise.all(probes.filter(({ listening }) => listening).map((probe) => once(probe.close(), 'close')))
  }
}
