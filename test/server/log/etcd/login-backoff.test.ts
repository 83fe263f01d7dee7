/** The pauses between attempts with a password that etcd has rejected. */

import { LoginBackoff } from '#server/log/etcd/login-backoff.js'
import t from '#tap'

const REJECTED = 'etcdserver: authentication failed, invalid user ID or password'

function setUp() {
  const state = { nowMs: 0, error: REJECTED as string | null, attemptsMs: [] as number[] }
  const backoff = new LoginBackoff(() => state.nowMs)
  const login = async (): Promise<string> => {
    state.attemptsMs.push(state.nowMs)
    if (state.error !== null) throw new Error(state.error)
    return 'token'
  }
  return { state, attempt: (password: string) => backoff.attempt(password, login).catch((error) => error.message) }
}

t.test('the pause doubles up to 15 s, for all connections together, until etcd accepts the password', async (t) => {
  const { state, attempt } = setUp()
  await attempt('wrong')
  for (; state.nowMs < 60_000; state.nowMs += 500) await Promise.all([attempt('wrong'), attempt('wrong')])
  t.strictSame(state.attemptsMs, [0, 1_000, 3_000, 7_000, 15_000, 30_000, 45_000])
  state.error = null
  t.strictSame([await attempt('wrong'), await attempt('wrong')], ['token', 'token'])
})

t.test('a changed password is tried at once', async (t) => {
  const { state, attempt } = setUp()
  await attempt('wrong')
  state.error = null
  t.strictSame([await attempt('wrong'), await attempt('right')], [REJECTED, 'token'])
})

t.test('an outage causes no pause', async (t) => {
  const { state, attempt } = setUp()
  state.error = 'etcdserver: no leader'
  await attempt('right')
  state.error = null
  t.equal(await attempt('right'), 'token')
})
