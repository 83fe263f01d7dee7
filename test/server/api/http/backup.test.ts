import { once } from 'node:events'
import { connect } from 'node:net'
import { Readable } from 'node:stream'
import { StorageError } from '@leasehold/server/storage'
import t from '#tap'
import { createApp } from '../../../support/member.js'
import { RecordingTelemetry } from '../../../support/real.js'
import { until } from '../../../support/until.js'
import { FakeReplica } from './support/fake-replica.js'

t.test('corruption aborts a backup for its client, is logged, and does not block the next backup', async (t) => {
  const telemetry = new RecordingTelemetry()
  const chunks = async function* () {
    yield Buffer.from('LHBACKUP')
    throw new StorageError('DAMAGED', 'A segment of the audit fails its checksum.')
  }
  const { app } = await createApp({
    replica: new FakeReplica(),
    telemetry,
    backup: async () => Readable.from(chunks(), { objectMode: false }),
  })
  t.teardown(() => app.close())
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  for (const times of [1, 2]) {
    await t.rejects(fetch(`${url}/v1/cluster/backup`).then((response) => response.arrayBuffer()))
    const logged = () => telemetry.logs.filter(({ event }) => event === 'backup broken off')
    await until(() => logged().length === times)
    t.match(logged().at(-1), { level: 'error', fields: { reason: /fails its checksum/ } })
  }
})

for (const reader of ['stops reading', 'disconnects before the response begins'] as const) {
  t.test(`a backup ends if its client ${reader}`, async (t) => {
    const stream = new Readable({ read: () => void setImmediate(() => stream.push(Buffer.alloc(1_048_576))) })
    const { app } = await createApp({
      replica: new FakeReplica(),
      limits: { backupStallMs: reader === 'stops reading' ? 50 : 600_000 },
      backup: async () => {
        if (reader === 'stops reading') return stream
        client.destroy()
        const [accepted] = await accepting
        await new Promise((resolve) => accepted.once('close', resolve))
        return stream
      },
    })
    t.teardown(() => app.close())
    const { port } = new URL(await app.listen({ host: '127.0.0.1', port: 0 }))
    const accepting = once(app.server, 'connection')
    const client = connect(Number(port), '127.0.0.1').on('error', () => {})
    client.write('GET /v1/cluster/backup HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n')
    await until(() => stream.closed)
    client.destroy()
    t.pass('the stream is closed, so the next backup can begin')
  })
}
