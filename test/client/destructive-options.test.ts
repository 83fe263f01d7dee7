/** A reset, a delete or a revoke never ignores an argument that was meant to limit it. */
import t from '#tap'
import { claim, failure } from './support/assertions.js'
import { FakeWorld } from './support/fake.js'

/** Binds a method, for calls that its type does not allow. */
const untyped =
  <Target>(target: Target, method: keyof Target, ...first: unknown[]) =>
  (...rest: unknown[]): Promise<unknown> =>
    Reflect.apply(target[method] as never, target, [...first, ...rest])

claim('a plausible wrong argument is rejected with the right one, and nothing is sent', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setPool('p'))
  const pool = client.pool('p')
  const reset = untyped(client, 'resetKey', 'q', 'k')
  const deleteQuota = untyped(client, 'deleteQuota', 'q')
  const deletePool = untyped(client, 'deletePool', 'p')
  const revoke = untyped(client, 'revoke', 'l')
  const free = untyped(pool, 'free', 't')
  const { requests } = client.stats()
  const rejects = async (call: Promise<unknown>, message: RegExp) =>
    t.match(await cluster.until(failure(call)), { code: 'INVALID_ARGUMENT', executed: 'no', message })
  for (const [call, message, ...wrong] of [
    [reset, /did you mean only\?/, { per: 'day' }, { period: 'day' }, { keepUsage: true }, { allowances: false }],
    [reset, /did you mean only\?/, { per: 'day', only: undefined }, { rates_only: true }],
    [reset, /use a grant/, { tokens: 5 }],
    [reset, /no such condition/, { ifVersion: 0 }],
    [reset, /such as \{ only: /, 'day', ['day'], 5],
    [deleteQuota, /did you mean keepUsage\?/, { keep: true }, { preserveUsage: true }, { purge: false }],
    [deleteQuota, /the whole quota/, { key: 'k' }, { plan: 'pro' }],
    [deleteQuota, /such as \{ keepUsage: true \}/, true, 'k', 'SIGNUP', 42],
    [deletePool, /did you mean ifVersion\?/, { version: 3 }, { ifMatch: '"3"' }],
    [deletePool, /no such condition/, { ifEmpty: true }],
    [deletePool, /all workers/, { worker: 'w' }],
    [revoke, /did you mean token\?/, { holder: 'a' }, { slot: 0 }, { fencingToken: 3 }],
    [revoke, /such as \{ token: /, 'alice', '', -1, 1.5, Number.NaN, [34]],
    [revoke, /^token must be/, { token: null }, { token: 0 }, 0, 2n ** 53n + 1n],
    [free, /whole shard/, { worker: 'w' }],
  ] as const)
    for (const options of wrong) await rejects(call(options), message)
  const whole = [reset, deleteQuota, deletePool, revoke, free]
  for (const call of whole) await rejects(call(undefined, { only: 'day' }), /no argument after its options/)
  for (const call of whole) await rejects(call({ dryRun: true }), /no dry run/)
  await rejects(revoke(3, { token: 4 }), /two tokens/)
  await rejects(revoke(3, { dryRun: true }), /no dry run/)
  t.equal(client.stats().requests, requests)
})

claim('a token in place of the options revokes only its grant', async (t, cluster) => {
  const client = cluster.client()
  const revoke = untyped(client, 'revoke', 'l')
  const run = async () => {
    const kept = await client.acquire('l', { slots: 2 })
    for (const spell of [Number, BigInt, String]) {
      const { token } = await client.acquire('l', { slots: 2, holder: 'other' })
      t.equal(await revoke(spell(token)), token)
      t.equal(await revoke(spell(token), { timeout: '5s' }), null, 'a stale token revokes nothing')
      t.match((await client.get('l'))?.holders, [{ token: kept.token }])
    }
    t.same(await Promise.all(['none', 'l'].map(untyped(client, 'revoke'))), [null, kept.token], 'an index is no token')
  }
  await cluster.until(run())
})

t.test('an argument that limits nothing only causes a warning', async (t) => {
  const world = new FakeWorld()
  const client = world.client()
  const deleteQuota = untyped(client, 'deleteQuota')
  const options = { reason: 'x', dryRun: false, key: null, plan: undefined, keep: true, keepUsage: false }
  await world.time.until(deleteQuota('q', options))
  await world.time.until(Promise.all(['a', 'b'].map(deleteQuota)))
  await world.time.until(deleteQuota('q', 'SIGUSR2', 12))
  await world.time.until(deleteQuota('q', 'q', new Set('q')))
  await world.time.until(untyped(client.quota('q'), 'resume')('done'))
  await world.time.until(untyped(await client.acquire('l'), 'handover')('bob'))
  await world.time.until(client.close({ release: 'false' as never }))
  t.match(world.warnings, [
    ...['reason', 'dryRun', 'key', 'keep'].map((name) => new RegExp(`no option ${name}, so it is ignored`)),
    /options of deleteQuota must be an object, not 0/,
    /options of resume must be an object/,
    /options of handover must be an object, not 'bob', which is ignored; valid options: .* to$/,
    /'false' counts as true/,
  ])
})

claim('a resource or the result of an earlier call in place of the options prevents nothing', async (t, cluster) => {
  const client = cluster.client()
  const run = async () => {
    await client.setQuota('q', { perKey: true, allowances: ['1/day'] })
    await client.setPool('p', { class: 'isolated', shardSize: 1, settleMs: 0 })
    const pool = client.pool('p')
    const worker = await pool.join('w')
    t.equal(await pool.assign('t').then(untyped(pool, 'free', 't')), true)
    t.same(await Promise.all(['t'].map(untyped(pool, 'free'))), [false])
    t.equal(await Promise.resolve(0).then(untyped(worker, 'leave')), true)
    await client.admit('q', 'k')
    t.match(await client.getKey('q', 'k').then(untyped(client, 'resetKey', 'q', 'k')), { remaining: 1 })
    t.equal(await client.getQuota('q').then(untyped(client, 'deleteQuota', 'q')), true)
    t.equal(await client.getPool('p').then(untyped(client, 'deletePool', 'p')), true)
  }
  await cluster.until(run())
})
