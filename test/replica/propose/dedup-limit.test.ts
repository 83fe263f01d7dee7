/** What is remembered of requests is bounded over all clients, at a member's door. */
import { type ClientCommand, ERRORS, LIMITS, OK, OP } from '@leasehold/protocol'
import t from 'tap'
import { Inbox, World } from '../../support/replica-fixture.js'
import { acquire, release, renew, tokenOf } from '../support/commands.js'

const FULL = ERRORS.LIMIT_REACHED.wire

t.test('a cluster that remembers all that it may takes only what adds nothing', async (t) => {
  const world = await World.serving({ rememberedMax: 4 })
  const ask = async (command: ClientCommand) => {
    const { last } = new Inbox().ask(world.replica, command)
    await world.clock.settle()
    return last
  }
  const take = (who: string, key: number, lowest: number) =>
    ask(acquire(`${who}/${key}`, who, { request: { scope: 's:1', key, lowest, knownMs: 0 } }))
  const cancel = (key: number) => ask({ op: OP.cancelWait, principal: 'h', scope: 's:1', key })
  const token = tokenOf(await take('h', 1, 1))
  await take('h', 2, 1)
  await take('h', 3, 1)
  t.match(await take('new', 1, 1), { code: FULL, fields: [/remembers as many requests/] })
  t.equal((await take('h', 4, 1)).code, FULL)
  t.equal((await cancel(9)).code, FULL, 'what is given up before it came would be remembered, too')
  t.equal(tokenOf(await take('h', 1, 1)), token, 'a repeated request hears what came of it')
  t.equal((await cancel(2)).code, OK)
  for (const command of [renew('h/1', token), release('h/1', token), acquire('without/token')])
    t.equal((await ask(command)).code, OK)
  t.equal(world.replica.state.rememberedCount, 4)
  t.equal((await take('h', 4, 4)).code, OK, 'a session that has all its answers goes on')
  t.equal((await take('new', 1, 1)).code, OK, 'and has made room')
})

t.test('it forgets in time, also where nobody holds a lease and nothing else is written', async (t) => {
  const world = await World.serving({ rememberedMax: 1 })
  new Inbox().ask(world.replica, { op: OP.cancelWait, principal: 'h', scope: 's:1', key: 1 })
  await world.clock.settle()
  t.equal(world.replica.state.rememberedCount, 1)
  await world.clock.run(LIMITS.retentionMs + 5_000)
  t.equal(world.replica.state.rememberedCount, 0)
})
