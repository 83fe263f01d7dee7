import {
  type Command,
  chainedFields,
  chainedFromFields,
  checkQuotaSpec,
  clusterMs,
  commandBytesMax,
  decodeCommands,
  decodeCursor,
  encodeCommands,
  encodeCursor,
  eventBytes,
  eventFields,
  eventFromFields,
  fencingToken,
  type HistoryEvent,
  historySeq,
  incarnation,
  LIMITS,
  logIndex,
  OP,
  term,
  wallMs,
} from '@leasehold/protocol'
import { decode, encode } from '@msgpack/msgpack'
import t from '#tap'
import fc from '../support/fast-check.js'
import { assertProperty, assertRejected, commands, events, names, naturals, same } from './support.js'

const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')

t.test('a batch of commands round-trips', async (t) => {
  assertProperty(
    t,
    fc.property(fc.array(commands, { maxLength: 20 }), (batch) => {
      return same(decodeCommands(encodeCommands(batch)), batch)
    }),
    1_000,
  )
})

t.test('a logged batch matches the golden bytes', async (t) => {
  const batch: Command[] = [
    { op: OP.renew, principal: 'p', name: 'n', token: fencingToken(300) },
    {
      op: OP.revoke,
      principal: 'p',
      name: 'n',
      request: { scope: 's', key: 9, lowest: 8, knownMs: clusterMs(7) },
    },
    { op: OP.revoke, principal: 'p', name: 'n', request: null },
  ]
  t.equal(hex(encodeCommands(batch)), '939402a170a16ecd012c9705a170a16ea17309080793' + '05a170a16e')
})

t.test('ifVersion of a quota change round-trips, with and without a request token', async (t) => {
  const spec = checkQuotaSpec({ bandwidths: [{ tokens: 1, perMs: 1_000, burst: 1 }] })
  const token = { scope: 's', key: 9, lowest: 8, knownMs: clusterMs(7) }
  const batch: Command[] = [null, token].flatMap((request) =>
    [{}, { ifVersion: 0 }, { ifVersion: 300 }].flatMap((condition): Command[] => [
      { op: OP.quotaSet, principal: 'p', name: 'n', spec, request, ...condition },
      { op: OP.quotaDelete, principal: 'p', name: 'n', request, ...condition },
    ]),
  )
  t.same(decodeCommands(encodeCommands(batch)), batch)
})

t.test("a caller's groups round-trip after every combination of optional fields", async (t) => {
  const spec = checkQuotaSpec({ bandwidths: [{ tokens: 1, perMs: 1_000, burst: 1 }] })
  const terms = { holder: 'h', ttlMs: 100, waitMs: 0, priority: 0, lockDelayMs: 0, meta: 'm' }
  for (const request of [null, { scope: 's', key: 'k', lowest: 0, knownMs: clusterMs(7) }]) {
    const target = { principal: 'p', name: 'n', request, groups: 'group:a group:b' }
    const batch = [false, true].flatMap((more): Command[] => [
      { op: OP.acquire, ...target, ...terms, ...(more && { slots: 2 }) },
      { op: OP.quotaSet, ...target, spec, ...(more && { ifVersion: 0 }) },
      { op: OP.quotaDelete, ...target, ...(more && { ifVersion: 0 }) },
    ])
    t.same(decodeCommands(encodeCommands(batch)), batch)
  }
})

t.test("an acquire's slots and a revoke's token round-trip, and slots of 1 is not logged", async (t) => {
  for (const request of [null, { scope: 's', key: 9, lowest: 8, knownMs: clusterMs(7) }]) {
    const target = { principal: 'p', name: 'n', request }
    const terms = { holder: 'h', ttlMs: 100, waitMs: 0, priority: 0, lockDelayMs: 0, meta: null }
    const acquire = { op: OP.acquire, ...target, ...terms }
    const batch = [
      { ...acquire, slots: 2 },
      { op: OP.revoke, ...target, token: fencingToken(300) },
    ]
    t.same(decodeCommands(encodeCommands(batch)), batch)
    t.same(encodeCommands([{ ...acquire, slots: 1 }]), encodeCommands([acquire]))
  }
})

t.test('logged commands are decoded even if they exceed the current limits', async (t) => {
  const name = 'n'.repeat(LIMITS.nameBytesMax + 1)
  const batch: Command[] = [{ op: OP.release, principal: name, name, token: fencingToken(1) }]
  t.same(decodeCommands(encodeCommands(batch)), batch)
})

t.test('a malformed or unknown command is rejected', async (t) => {
  const acquire = [1, 'p', 'n', 'h', 100, 0, 0, 0, null]
  const bad: [unknown, RegExp][] = [
    [[7], /^command must be an array, not 7$/],
    [[[]], /unknown operation in command: nothing$/],
    [[[99]], /unknown operation in command: 99$/],
    [[['1']], /unknown operation in command: the string "1"$/],
    [[[OP.get, 'n']], /unknown operation in command: 16$/],
    [[[...acquire, 's', 1, 1]], /^acquire takes 13 fields, not 12$/],
    [[[...acquire, 's', 1, 1, 0, 2, 0]], /^acquire takes 13 fields, not 15$/],
    [[[...acquire, 1]], /^slots must be a whole number from 2 /],
    [[acquire.slice(0, 8)], /^meta must be a string, not nothing$/],
    [[acquire.with(6, '0')], /^priority must be/],
    [[acquire.with(8, 5)], /^meta must be a string/],
    [[[...acquire, 's', true, 1, 0]], /^key must be/],
    [[[...acquire, 's', 1, -1, 0]], /^lowest must be/],
    [[[...acquire, 's', 1, 1, null]], /^knownMs must be/],
    [[[2, 'p', 'n']], /^renew or release takes 4 fields, not 3$/],
    [[[3, 'p', 'n', 0]], /^token must be/],
    [[[4, 'p', 'n', 1]], /^transfer takes 5 fields, not 4$/],
    [[[5, 'p', 'n', 's']], /^token must be/],
    [[[5, 'p', 'n', 's', 1]], /^revoke or quotaDelete takes 7 fields, not 5$/],
    [[[6, 'p', 's']], /^cancelWait takes 4 fields, not 3$/],
    [[[64, 0]], /^noop or sweep takes 1 fields, not 2$/],
    [[[66]], /^register takes 5 fields, not 1$/],
    [[[66, 0, 'n', '', '']], /^member must be a string/],
    [[[66, 'n1@d', 'n', '', '']], /^member must not contain '@'$/],
    [[[66, 'n1', '', '', '']], /^nonce must be 1 to 64 bytes of visible ASCII/],
    [[[66, 'n1', 'n'.repeat(65), '', '']], /^nonce must be 1 to 64 bytes/],
    [[[66, 'n1', 'n', 0, '']], /^url must be a string/],
    [[[66, 'n1', 'n', '', null]], /^peerUrl must be a string/],
    [[[66, 'n1', 'n', '', '', 1]], /^formatMax must be a whole number from 2 /],
    [[[66, 'n1', 'n', '', '', 2, 3]], /^register takes 5 fields, not 7$/],
    [[[70]], /^voters must not be empty$/],
    [[[70, 'n1@d', 'a:1']], /^a configuration takes three fields per peer$/],
    [[[70, 5, 'a:1', 1]], /^peer must be a string/],
    [[[70, 'n1@d', 5, 1]], /^address must be a string/],
    [[[70, 'n1@d', 'a:1', 0]], /^roles must be a whole number from 1 to 7, not 0$/],
    [[[70, 'n1@d', 'a:1', 5]], /^n1@d cannot be both a voter and a learner$/],
    [[[70, 'n2@d', 'a:1', 1, 'n1@d', 'a:2', 1]], /^the peers of a configuration must be sorted/],
    [[[70, 'n1@d', 'a:1', 1, 'n1@d', 'a:2', 1]], /sorted and unique$/],
    [[[70, 'n1', 'a:1', 1]], /^voters must be MEMBER@DIRECTORY/],
    [[[67, 'x']], /^waiter must be/],
    [[[67]], /^waiterLost takes 2 fields/],
    [[[68]], /^trimHistory takes 2 fields/],
    [[[69, 0]], /^token must be/],
    [[[69]], /^raiseTokens takes 2 fields/],
    [[[64, [[]]]], /nested deeper than 2/],
    [{}, /expected an array/],
  ]
  for (const [batch, message] of bad)
    assertRejected(t, () => decodeCommands(encode(batch)), 'INVALID_ARGUMENT', message)
  assertRejected(t, () => decodeCommands(new Uint8Array(0)), 'INVALID_ARGUMENT', /the input is empty/)
})

const event: HistoryEvent = {
  seq: historySeq(70_000),
  type: 'expired',
  name: 'billing/leader',
  holder: 'host-1',
  token: fencingToken(17),
  reason: 'expired',
  cause: 'ttl',
  principal: 'billing',
  wallMs: wallMs(1_795_000_000_000),
  clusterMs: clusterMs(12_345),
  member: 'n1',
  term: term(3),
  renewals: 2,
  vacant: true,
}

t.test('the canonical bytes of an event never change', async (t) => {
  t.equal(
    hex(eventBytes(event)),
    '9f01ce00011170a765787069726564ae62696c6c696e672f6c6561646572a6686f73742d3111a765787069726564' +
      'a374746ca762696c6c696e67cf000001a1ee565e00cd3039a26e310302c3',
  )
})

t.test('events round-trip, with and without their chain hashes', async (t) => {
  assertProperty(
    t,
    fc.property(events, (sent) => {
      const links = { previousHash: 'aa', hash: 'bb' }
      const read = eventFromFields(decode(eventBytes(sent)) as unknown[])
      const chained = chainedFromFields(chainedFields({ ...sent, ...links }))
      return same(read, sent) && same(chained, { ...sent, ...links })
    }),
  )
})

t.test('a malformed or unknown event is rejected', async (t) => {
  const fields = eventFields(event)
  const bad: [number, unknown, RegExp][] = [
    [0, 2, /^event version must be 1, not 2$/],
    [1, -1, /^seq must be/],
    [2, 'stolen', /^type must be a known value, not the string "stolen"$/],
    [2, 'toString', /^type must be a known value/],
    [2, 5, /^type must be a known value, not 5$/],
    [3, null, /^name must be a string/],
    [5, 1.5, /^token must be/],
    [6, 'bored', /^reason must be a known value/],
    [7, null, /^cause must be a known value/],
    [9, 'now', /^wallMs must be/],
    [13, null, /^renewals must be/],
    [14, 1, /^vacant must be true or false, not 1$/],
  ]
  for (const [i, value, message] of bad) {
    assertRejected(t, () => eventFromFields(fields.with(i, value)), 'INVALID_ARGUMENT', message)
  }
  assertRejected(t, () => eventFromFields([...fields, 0]), 'INVALID_ARGUMENT', /^event takes 15 fields, not 16$/)
  assertRejected(t, () => chainedFromFields([...fields, 'aa', 0]), 'INVALID_ARGUMENT', /hashes must be strings/)
  assertRejected(t, () => chainedFromFields([...fields, 0, 'aa']), 'INVALID_ARGUMENT', /hashes must be strings/)
  assertRejected(t, () => chainedFromFields([]), 'INVALID_ARGUMENT', /hashes must be strings/)
})

t.test('a cursor round-trips, and is valid only in its own cluster', async (t) => {
  assertProperty(
    t,
    fc.property(names, naturals, (id, seq) => decodeCursor(encodeCursor(id, seq), id) === seq),
  )
  t.equal(encodeCursor('c-1', 17), 'c-1.17')
  assertRejected(t, () => decodeCursor('c-2.17', 'c-1'), 'CURSOR_COMPACTED', /belongs to another cluster/)
  const bad = [
    '',
    'c-1',
    'c-1.',
    '.17',
    'c-1.-1',
    'c-1.1.5x',
    'c-1.017',
    'c-1.1e3',
    'c-1.9007199254740992',
    'c 1.17',
    'c-1.17\n',
  ]
  bad.push(`c-1.${'9'.repeat(17)}`, `${'c'.repeat(300)}.1`)
  for (const cursor of bad) {
    assertRejected(
      t,
      () => decodeCursor(cursor, 'c-1'),
      'INVALID_ARGUMENT',
      /^cursor must be a value returned by this API/,
    )
  }
})

t.test('branded numbers are plain numbers at run time', async (t) => {
  t.same([term(1), logIndex(2), clusterMs(3), incarnation(4)], [1, 2, 3, 4])
})

t.test('the size bound of a command covers its encoding', async (t) => {
  const arrayHeaderBytes = 1
  assertProperty(
    t,
    fc.property(commands, (command) => encodeCommands([command]).length - arrayHeaderBytes <= commandBytesMax(command)),
  )
})
