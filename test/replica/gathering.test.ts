/** Which batch a command joins. */
import type { ClientCommand } from '@leasehold/protocol'
import t from 'tap'
import { Gathering } from '#server/replica/gathering.js'
import { Inbox } from '../support/world.js'
import { acquire, renew } from './commands.js'

t.test('renewals leave with the next batch, whatever has gathered, as far as there is room for them', async (t) => {
  const gathering = new Gathering({ batchCommandsMax: 16 })
  const add = (command: ClientCommand, id: number) => gathering.add(command, new Inbox(), id, 1, 1_000, () => 0)
  for (let i = 0; i < 40; i++) add(acquire(`n${i}`), 0)
  for (const id of [1, 2, 3]) add(renew('held', 1), id)
  const renewals = () => gathering.take()!.ids.filter((id) => id > 0)
  t.same([renewals(), renewals(), renewals()], [[1, 2], [3], []])
})
