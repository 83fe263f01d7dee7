/** Tests which batch a command joins. */
import { type ClientCommand, checkQuotaSpec, clusterMs, encodeCommands, LIMITS, OP } from '@leasehold/protocol'
import { INTAKE_LIMITS } from '#server/api/intake/limits.js'
import { REPLICA_LIMITS } from '#server/replica/limits.js'
import { BatchQueue } from '#server/replica/propose/batch-queue.js'
import t from '#tap'
import { Inbox } from '../../../support/inbox.js'
import { acquire, renew } from '../support/commands.js'

t.test('renewals join the first batch that has room, ahead of other queued commands', async (t) => {
  const queue = new BatchQueue({ batchCommandsMax: 16 })
  const add = (command: ClientCommand, id: number) => queue.add(command, new Inbox(), id, 1, 1_000, () => 0)
  for (let i = 0; i < 40; i++) add(acquire(`n${i}`), 0)
  for (const id of [1, 2, 3]) add(renew('held', 1), id)
  const renewals = () => queue.take()!.ids.filter((id) => id > 0)
  t.same([renewals(), renewals(), renewals()], [[1, 2], [3], []])
})

t.test(
  'a slow CPU gets shorter batches, and the queue still holds everything that admission control admits',
  async (t) => {
    const sizesAt = (commandMs: number) => {
      const queue = new BatchQueue()
      for (let i = 0; i < 100; i++) {
        queue.recordApplyTime(500, 500 * commandMs)
        queue.recordApplyTime(1, 50)
      }
      const [command, to] = [acquire('n'), new Inbox()]
      let taken = 0
      while (queue.add(command, to, 0, 1, 1_000, () => 0)) taken++
      t.ok(taken >= INTAKE_LIMITS.inFlightMax, `${taken} commands fit`)
      return queue.take()!.count
    }
    t.same([0.002, 0.0199, 1].map(sizesAt), [1_792, 604, 384])
  },
)

t.test('an encoded batch stays within the limit, whatever its commands', async (t) => {
  const long = (at: number) => `${at}`.padEnd(LIMITS.nameBytesMax, 'x')
  const bandwidths = [{ tokens: 1_000, perMs: 60_000 }]
  const plans = Object.fromEntries(Array.from({ length: LIMITS.quotaPlansMax }, (_, at) => [long(at), { bandwidths }]))
  const spec = checkQuotaSpec({ bandwidths, perKey: true, plans })
  const commands: Record<string, ClientCommand> = {
    plans: { op: OP.quotaSet, principal: 'p', name: 'q', spec, request: null },
    'groups of three bytes a character': { ...acquire('n'), groups: '語'.repeat(10_000) } as ClientCommand,
    'a long request token': {
      op: OP.revoke,
      principal: long(1),
      name: long(2),
      request: { scope: long(3).repeat(2), key: long(4), lowest: 0, knownMs: clusterMs(0) },
    },
  }
  for (const [what, command] of Object.entries(commands)) {
    const queue = new BatchQueue({ batchesMax: 1 })
    while (queue.add(command, new Inbox(), 0, 1, 1_000, () => 0));
    const bytes = encodeCommands(queue.take()!.commands).length
    t.ok(bytes <= REPLICA_LIMITS.batchBytesMax, `${what}: ${bytes} bytes`)
  }
})
