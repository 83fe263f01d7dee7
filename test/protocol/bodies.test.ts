import {
  CLASS,
  classOf,
  fencingToken,
  holdersOf,
  leaseInfoOf,
  OP,
  type Op,
  parseCommand,
  parseGet,
  parseHistory,
  parseList,
  parseTime,
  parseUnwatch,
  parseWatch,
} from '@leasehold/protocol'
import t from '#tap'
import { assertRejected, NOT_WHOLE } from './support.js'

const sender = { principal: 'billing', scope: 's:00112233445566778899aabbccddeeff' }
const acquire: readonly unknown[] = [4, 2, 500, 'billing/leader', 'host-1', 10_000, 0, 0, 0, 'http://host-1']
const parse = (op: Op, fields: readonly unknown[]) => parseCommand(op, fields, sender)

t.test("request bodies are parsed into commands with the sender's principal", async (t) => {
  const request = { scope: sender.scope, key: 4, lowest: 2, knownMs: 500 }
  const target = { principal: 'billing', name: 'billing/leader' }
  t.same(parse(OP.acquire, acquire), {
    op: OP.acquire,
    ...target,
    holder: 'host-1',
    ttlMs: 10_000,
    waitMs: 0,
    priority: 0,
    lockDelayMs: 0,
    meta: 'http://host-1',
    request,
  })
  t.same(parse(OP.renew, ['billing/leader', 17]), { op: OP.renew, ...target, token: 17 })
  t.same(parse(OP.release, ['billing/leader', 17]), { op: OP.release, ...target, token: 17 })
  t.same(parse(OP.transfer, ['billing/leader', 17, 'host-2']), { op: OP.transfer, ...target, token: 17, to: 'host-2' })
  t.same(parse(OP.revoke, [4, 2, 500, 'billing/leader']), { op: OP.revoke, ...target, request })
  t.same(parse(OP.cancelWait, [4]), { op: OP.cancelWait, principal: 'billing', scope: sender.scope, key: 4 })
})

t.test('every invalid command field is rejected with an error that names it', async (t) => {
  const shapes: [Op, readonly unknown[], readonly string[]][] = [
    [
      OP.acquire,
      [...acquire, 3],
      ['seq', 'lowest', 'knownMs', 'name', 'holder', 'ttlMs', 'waitMs', 'priority', 'lockDelayMs', 'meta', 'slots'],
    ],
    [OP.renew, ['n', 1], ['name', 'token']],
    [OP.release, ['n', 1], ['name', 'token']],
    [OP.transfer, ['n', 1, 'to'], ['name', 'token', 'to']],
    [OP.revoke, [1, 1, 0, 'n', 7], ['seq', 'lowest', 'knownMs', 'name', 'token']],
    [OP.cancelWait, [1], ['seq']],
  ]
  for (const [op, fields, fieldNames] of shapes) {
    fieldNames.forEach((field, i) => {
      const values = typeof fields[i] === 'number' ? NOT_WHOLE : [7, true, undefined, {}, [], new Uint8Array(2)]
      for (const value of values) {
        assertRejected(t, () => parse(op, fields.with(i, value)), 'INVALID_ARGUMENT', new RegExp(`^${field} must be`))
      }
    })
  }
})

t.test('a fencing token of 0, -1, 1.5, 2^53 or a string is rejected', async (t) => {
  for (const token of [0, -1, 1.5, 2 ** 53, '17']) {
    for (const op of [OP.renew, OP.release]) {
      assertRejected(
        t,
        () => parse(op, ['n', token]),
        'INVALID_ARGUMENT',
        /^token must be a whole number from 1 to 9007199254740991/,
      )
    }
    assertRejected(t, () => parse(OP.transfer, ['n', token, 'to']), 'INVALID_ARGUMENT', /^token must be/)
  }
})

t.test('extra and missing fields are rejected', async (t) => {
  const counted: [string, (fields: readonly unknown[]) => unknown, readonly unknown[]][] = [
    ['acquire', (f) => parse(OP.acquire, f), acquire],
    ['renew', (f) => parse(OP.renew, f), ['n', 1]],
    ['release', (f) => parse(OP.release, f), ['n', 1]],
    ['transfer', (f) => parse(OP.transfer, f), ['n', 1, 'to']],
    ['revoke', (f) => parse(OP.revoke, f), [1, 1, 0, 'n']],
    ['cancelWait', (f) => parse(OP.cancelWait, f), [1]],
    ['get', parseGet, ['n']],
    ['list', parseList, ['', null, 10]],
    ['history', parseHistory, [null, null, null, 10]],
    ['watch', parseWatch, ['', null]],
    ['unwatch', parseUnwatch, [1]],
    ['time', parseTime, []],
  ]
  for (const [what, act, fields] of counted) {
    t.doesNotThrow(() => act([...fields]), what)
    const message = new RegExp(`^${what} takes ${fields.length} fields, not`)
    const optional = what === 'acquire' || what === 'revoke' ? [2] : []
    assertRejected(t, () => act([...fields, ...optional, null]), 'INVALID_ARGUMENT', message)
    if (fields.length > 0) assertRejected(t, () => act(fields.slice(1)), 'INVALID_ARGUMENT', message)
  }
})

t.test("lowest must not exceed the request's own sequence number", async (t) => {
  t.doesNotThrow(() => parse(OP.revoke, [4, 4, 0, 'n']))
  assertRejected(t, () => parse(OP.revoke, [4, 5, 0, 'n']), 'INVALID_ARGUMENT', /^lowest must be at most seq 4, not 5$/)
  assertRejected(t, () => parse(OP.acquire, acquire.with(1, 5)), 'INVALID_ARGUMENT', /^lowest must be at most seq 4/)
})

t.test('an acquire may append slots from 1 to 10,000, and a revoke a fencing token', async (t) => {
  for (const slots of [1, 10_000])
    t.same(parse(OP.acquire, [...acquire, slots]), { ...parse(OP.acquire, acquire), slots })
  for (const slots of [0, 10_001]) {
    const message = new RegExp(`^slots must be a whole number from 1 to 10000, not ${slots}$`)
    assertRejected(t, () => parse(OP.acquire, [...acquire, slots]), 'INVALID_ARGUMENT', message)
  }
  t.match(parse(OP.revoke, [4, 2, 500, 'n', 17]), { name: 'n', token: 17 })
})

t.test('holdersOf reads a view without slots as one exclusive holder', async (t) => {
  const view = ['n', 'h', fencingToken(7), 100, 50, 'held', 0, null] as const
  t.same(holdersOf(view), { holders: [['h', 7, 0, 1, 100, 50, 'held', null]], holderCount: 1 })
  const next = ['i', fencingToken(8), 0, 9, 100, 60, 'offered', 'm'] as const
  t.same(holdersOf([...view, 2, 5, 4, [next]]), {
    holders: [['h', 7, 2, 5, 100, 50, 'held', null], next],
    holderCount: 4,
  })
  const holder = { holder: 'h', token: 7, ttlMs: 100, remainingMs: 50, state: 'held', meta: null }
  const holders = [{ ...holder, slot: 0, slots: 1 }]
  t.strictSame(leaseInfoOf(view), { name: 'n', ...holder, waiters: 0, holders, holderCount: 1 })
})

t.test('meta over 1 KiB is too large', async (t) => {
  assertRejected(t, () => parse(OP.acquire, acquire.with(9, 'x'.repeat(1_025))), 'TOO_LARGE', /^meta must be at most/)
  t.equal(parse(OP.acquire, acquire.with(9, null)).op, OP.acquire)
})

t.test('queries are parsed and validated', async (t) => {
  t.equal(parseGet(['billing/leader']), 'billing/leader')
  t.same(parseList(['billing/', null, 100]), { prefix: 'billing/', after: null, limit: 100 })
  t.same(parseList(['', 'billing/a', 1]), { prefix: '', after: 'billing/a', limit: 1 })
  t.same(parseHistory(['a', null, 'c1.17', 5]), { name: 'a', prefix: null, cursor: 'c1.17', limit: 5, pools: false })
  t.same(parseHistory([null, 'a/', null, 5]), { name: null, prefix: 'a/', cursor: null, limit: 5, pools: false })
  t.same(parseWatch(['a/', 'c1.0']), { prefix: 'a/', cursor: 'c1.0', pools: false })
  t.same(parseWatch(['', null]), { prefix: '', cursor: null, pools: false })
  t.equal(parseWatch(['', null, true]).pools, true)
  t.equal(parseHistory([null, null, null, 5, true]).pools, true)
  t.equal(parseUnwatch([2 ** 32 - 1]), 2 ** 32 - 1)
  assertRejected(t, () => parseUnwatch([2 ** 32]), 'INVALID_ARGUMENT', /^watchId must be/)
  assertRejected(t, () => parseGet(['a//b']), 'INVALID_ARGUMENT', /^name must not have an empty segment/)
  assertRejected(t, () => parseList(['', '', 1]), 'INVALID_ARGUMENT', /^after must not be empty/)
  assertRejected(
    t,
    () => parseList(['', null, 1_001]),
    'INVALID_ARGUMENT',
    /^limit must be a whole number from 1 to 1000/,
  )
  assertRejected(t, () => parseHistory(['a', 'b', null, 1]), 'INVALID_ARGUMENT', /^give name or prefix, not both$/)
  assertRejected(t, () => parseHistory([null, null, 'a b', 1]), 'INVALID_ARGUMENT', /^cursor must be 1 to 300 bytes/)
  assertRejected(t, () => parseWatch(['', 7]), 'INVALID_ARGUMENT', /^cursor must be a string, not 7$/)
})

t.test('read operations are rejected as commands', async (t) => {
  for (const op of [OP.get, OP.list, OP.history, OP.watch, OP.unwatch, OP.time]) {
    assertRejected(t, () => parse(op, []), 'INVALID_ARGUMENT', new RegExp(`^operation ${op} is not a write$`))
  }
})

t.test('every operation has a work class, and a retried write outranks a new one', async (t) => {
  const classes: [Op, number][] = [
    [OP.renew, CLASS.renew],
    [OP.release, CLASS.release],
    [OP.transfer, CLASS.release],
    [OP.cancelWait, CLASS.release],
    [OP.acquire, CLASS.acquire],
    [OP.revoke, CLASS.acquire],
    [OP.get, CLASS.read],
    [OP.time, CLASS.read],
    [OP.list, CLASS.staleRead],
    [OP.watch, CLASS.staleRead],
    [OP.unwatch, CLASS.staleRead],
    [OP.history, CLASS.audit],
    [OP.quotaSet, CLASS.acquire],
    [OP.quotaDelete, CLASS.acquire],
    [OP.take, CLASS.acquire],
    [OP.draw, CLASS.acquire],
    [OP.keyChange, CLASS.acquire],
    [OP.keyPlanSet, CLASS.acquire],
    [OP.keyBlock, CLASS.acquire],
    [OP.quotaPause, CLASS.release],
    [OP.quotaGet, CLASS.read],
    [OP.quotaList, CLASS.staleRead],
    [OP.quotaTop, CLASS.staleRead],
    [OP.poolSet, CLASS.acquire],
    [OP.poolDelete, CLASS.acquire],
    [OP.workerJoin, CLASS.acquire],
    [OP.workerCheckIn, CLASS.renew],
    [OP.workerLeave, CLASS.release],
    [OP.accessChange, CLASS.release],
    [OP.backupRecord, CLASS.acquire],
    [OP.shardAssign, CLASS.acquire],
    [OP.shardFree, CLASS.acquire],
    [OP.workerCordon, CLASS.acquire],
    [OP.shardSizeSet, CLASS.acquire],
    [OP.poolGet, CLASS.read],
    [OP.shardGet, CLASS.read],
    [OP.poolList, CLASS.staleRead],
    [OP.poolWatch, CLASS.staleRead],
    [OP.poolUnwatch, CLASS.staleRead],
  ]
  t.same(classes.map(([op]) => op).sort(), Object.values(OP).sort(), 'every operation is covered')
  for (const [op, workClass] of classes) t.equal(classOf(op, 1), workClass)
  t.equal(classOf(OP.acquire, 2), CLASS.retried)
  t.equal(classOf(OP.revoke, 2), CLASS.retried)
  t.equal(classOf(OP.renew, 2), CLASS.renew)
})
