/** Measures the heap that the usage of allowances takes, in a state machine in this process. */
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { type Command, checkQuotaSpec, clusterMs, incarnation, logIndex, OP, term, wallMs } from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import { windowAt } from '#server/quota/allowances/calendar.js'

const BATCH = 500
const MONTHS = [Date.UTC(2030, 0, 15), Date.UTC(2030, 1, 15)]
const COMMON = { principal: '', id: 0, check: 0, attempt: 1, upTo: false }

function heapBytes(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc(); gc()')
  return process.memoryUsage().heapUsed
}

function filled(keys: number, keyOf: (n: number) => string): Machine {
  const machine = new Machine()
  const stamp = { term: term(1), timeMs: clusterMs(0), wallMs: wallMs(0), member: 'n1', incarnation: incarnation(0) }
  const apply = (commands: readonly Command[]): void => {
    machine.apply({ ...stamp, index: logIndex(machine.position.index + 1), batch: 0, commands })
    for (const table of machine.tables) for (const { row } of table.takeChanges()) row.saved = 1
  }
  const spec = checkQuotaSpec({ perKey: true, allowances: ['10/month'] })
  apply([{ op: OP.quotaSet, principal: '', name: 'api', spec, request: null }])
  const { version } = machine.quota('api')!
  for (const atMs of MONTHS) {
    const windows = [windowAt('month', 'UTC', 1, atMs)]
    const take = (key: string): Command => {
      const item = { quota: 'api', key, plan: null, tokens: 1, version, anchor: 1, atMs, held: false, windows }
      return { op: OP.usageTake, ...COMMON, items: [item] }
    }
    for (let n = 0; n < keys; n += BATCH)
      apply(Array.from({ length: Math.min(BATCH, keys - n) }, (_, at) => take(keyOf(n + at))))
  }
  if (machine.usageSize.keys !== keys) throw new Error(`only ${machine.usageSize.keys} of ${keys} keys have usage`)
  return machine
}

function loadedFrom(source: Machine): Machine {
  const machine = new Machine()
  for (const [at, table] of source.tables.entries())
    for (const [key, row] of table.rows()) machine.tables[at]!.load(key, table.encode(row), 1)
  machine.buildIndexes()
  return machine
}

/** Every key has usage in two months. */
export function usageBytesPerKey(keys: number, keyOf: (n: number) => string): { running: number; loaded: number } {
  const machines: Machine[] = []
  const measure = (make: () => Machine): number => {
    const before = heapBytes()
    machines.push(make())
    return (heapBytes() - before) / machines.at(-1)!.usageSize.keys
  }
  return { running: measure(() => filled(keys, keyOf)), loaded: measure(() => loadedFrom(machines[0]!)) }
}
