import { createRequire } from 'node:module'
import { SMALL_MESSAGE_BYTES_MAX, smallMessage } from '#server/api/http/connection/small-message.js'
import t from '#tap'

const { Sender } = createRequire(import.meta.url)('ws') as {
  Sender: { frame(data: Buffer, options: object): Buffer[] }
}

t.test('a small message has the same bytes as ws would write', async (t) => {
  for (const length of [0, 1, 125, 126, 127, 255, 256, SMALL_MESSAGE_BYTES_MAX]) {
    const payload = Buffer.alloc(length, 'abc')
    const expected = Buffer.concat(Sender.frame(payload, { fin: true, opcode: 2 }))
    for (const willWait of [false, true])
      t.equal(smallMessage(payload, willWait).toString('hex'), expected.toString('hex'), `${length} bytes`)
  }
})

t.test('a message that waits for a slow reader retains no more memory than its length', async (t) => {
  t.equal(smallMessage(new Uint8Array(30), true).buffer.byteLength, 32)
})
