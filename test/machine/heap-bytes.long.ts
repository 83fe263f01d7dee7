/** The state's size estimate covers its real heap use, both after applying and after loading, and is not far above. */
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { decodeCommands, encodeCommands, pack, unpack } from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import t from '#tap'
import { GROWTH, type Growth, SEMAPHORES, TOMBSTONES } from '../replica/support/fill-state.js'
import { Driver } from './driver.js'

setFlagsFromString('--expose-gc')
const gc = runInNewContext('gc') as () => void
const BYTES = 8 * 1_048_576
const COMMANDS_MAX = 80_000

function heapBytes(): number {
  gc()
  gc()
  return process.memoryUsage().heapUsed
}

function filled({ setup = [], command }: Growth): Machine {
  const driver = new Driver({ poolsMax: COMMANDS_MAX, rolesMax: COMMANDS_MAX, accessKeysMax: COMMANDS_MAX })
  const { machine } = driver
  driver.at(10_000, ...setup)
  driver.at(20_000)
  for (let n = 0; n < COMMANDS_MAX && machine.stateBytes < BYTES; n += 100) {
    // Encode and decode, so that every string is a separate copy, as in a server.
    driver.at(20_000, ...decodeCommands(encodeCommands(Array.from({ length: 100 }, (_, at) => command(n + at)))))
    for (const table of machine.tables) for (const { row } of table.takeChanges()) table.encode(row)
  }
  return machine
}

function loaded(from: Machine): Machine {
  const machine = new Machine()
  for (const [at, table] of from.tables.entries()) {
    for (const [key, row] of table.rows()) {
      const bytes = pack(table.encode(row))
      machine.tables[at]!.load(
        Buffer.from(key).toString(),
        unpack(bytes, 0, bytes.length, { depthMax: 4, itemsMax: 65_536 }),
        1,
      )
    }
  }
  machine.buildIndexes()
  return machine
}

const machines: Machine[] = []
for (const [what, growth] of Object.entries({ ...GROWTH, ...SEMAPHORES, tombstones: TOMBSTONES })) {
  t.test(what, async (t) => {
    machines.length = 0
    const ratios = [() => filled(growth), () => loaded(machines[0]!)].map((make) => {
      const before = heapBytes()
      machines.push(make())
      return (heapBytes() - before) / machines.at(-1)!.stateBytes
    })
    t.ok(machines[0]!.stateBytes >= BYTES, 'the commands grew the state')
    t.equal(machines[1]!.stateBytes, machines[0]!.stateBytes, 'a restart arrives at the same estimate')
    const worst = Math.max(...ratios)
    t.ok(worst <= 1.05 && worst >= 0.25, `heap per estimated byte: ${ratios.map((ratio) => ratio.toFixed(2))}`)
  })
}
