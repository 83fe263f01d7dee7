import { join } from 'node:path'
import t from '#tap'
import { type Damage, filesOf } from '../../storage/support/damage.js'
import { assertSurvivesDamages, populate, root } from '../support/damaged.js'

t.test(
  'after a byte flip in the identity or log file, the server serves exactly the acknowledged data or refuses to start',
  async (t) => {
    const killed = join(root, 'killed')
    const wanted = await populate(killed, 24)
    const damages = filesOf(killed)
      .filter(({ file }) => /(^identity|\d\.log)$/.test(file))
      .map(({ file, bytes }): Damage => ({ kind: 'flip', file, at: bytes >> 1, mask: 0x20 }))
    t.equal(damages.length, 2, damages.map(({ file }) => file).join())
    await assertSurvivesDamages(t, killed, wanted, damages)
  },
)
