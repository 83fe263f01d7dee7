/** Validation of untrusted input before it is decoded. */
import { decodeCommands, decodeMap, encodeMap, scanJson, unpack, unpackDocument } from '@leasehold/protocol'
import { encode } from '@msgpack/msgpack'
import { OBJECTS_MAX } from '#protocol/codec/scan.js'
import t from '#tap'
import { poolMap } from '../support/pool-maps.js'
import { assertRejected } from './support.js'

const hex = (text: string): Buffer => Buffer.from(text, 'hex')

t.test('a MessagePack document may be any value, with maps of any header size', async (t) => {
  for (const value of [7, null, 'é', { a: [1, { b: Buffer.of(1) }], c: null }]) {
    t.same(unpackDocument(Buffer.from(encode(value)), 3), value)
  }
  for (const map of ['81a16101', 'de0001a16101', 'df00000001a16101']) t.same(unpackDocument(hex(map), 1), { a: 1 })
})

t.test('a malformed MessagePack document is rejected', async (t) => {
  const cases: [input: string, message: RegExp][] = [
    ['', /input is empty/],
    ['81a16181a16190', /nested deeper than 2/],
    ['dcffffdcffff', /ends in the middle of a value/],
    ['df80000000', /ends in the middle of a value/],
    ['81a161', /ends in the middle of a value/],
    ['8000', /bytes follow the value/],
    ['d6ff00000000', /extension types/],
    ['81a16182a16201a16202', /the same key twice/],
    ['819001', /neither a string nor a number/],
    [`81a9${Buffer.from('__proto__').toString('hex')}01`, /__proto__/],
  ]
  for (const [input, message] of cases)
    assertRejected(t, () => unpackDocument(hex(input), 2), 'INVALID_ARGUMENT', message)
})

t.test('the number of arrays and byte strings is bounded', async (t) => {
  const many = (value: string, count: number): Buffer =>
    hex(`dd${count.toString(16).padStart(8, '0')}${value.repeat(count)}`)
  t.equal(decodeCommands(many('9140', OBJECTS_MAX - 1)).length, OBJECTS_MAX - 1)
  const plain = hex(`95${`dcffff${'90'.repeat(0xffff)}`.repeat(5)}`)
  assertRejected(t, () => decodeCommands(many('c400', OBJECTS_MAX)), 'INVALID_ARGUMENT', /more than 262144 arrays/)
  assertRejected(
    t,
    () => unpack(plain, 0, plain.length, { depthMax: 3, itemsMax: plain.length }),
    'INVALID_ARGUMENT',
    /more than 262144 arrays/,
  )
})

t.test('JSON is checked for depth and keys', async (t) => {
  for (const text of ['{"a":[1,"[[["],"b":{"a":"\\"{"}}', '"unterminated', ']],'])
    t.doesNotThrow(() => scanJson(text, 2))
  const cases: [text: string, message: RegExp][] = [
    ['[{"a":[]}]', /nested deeper than 2/],
    ['{"a":1,"\\u0061":2}', /the key "a" twice/],
    ['{"__proto__":1}', /__proto__/],
    ['{"\\x":1}', /is not JSON/],
  ]
  for (const [text, message] of cases) assertRejected(t, () => scanJson(text, 2), 'INVALID_ARGUMENT', message)
})

t.test('a pool map that declares more zones or workers than fit is rejected', async (t) => {
  const frame = encodeMap(poolMap({ spec: { workersMax: 12 } }), 1_000)
  const zoneCountAt = Buffer.from(frame).indexOf('\x03\x01a')
  const workerCountAt = Buffer.from(frame).indexOf('\x0c\x05w0000')
  for (const at of [zoneCountAt, workerCountAt]) {
    assertRejected(t, () => decodeMap(frame.with(at, 0xff)), 'INVALID_ARGUMENT', /declares more zones or workers/)
  }
})
