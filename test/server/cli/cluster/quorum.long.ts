import { join } from 'node:path'
import t from '#tap'
import { inProcess, scratch, serving } from '../../../support/process.js'
import { ProcessCluster } from '../../../support/process-cluster.js'

t.test('recover quorum creates a new cluster from the surviving directory', async (t) => {
  const cluster = new ProcessCluster(t)
  await cluster.serve('n1', 'n2')
  const granted = await inProcess([
    'lease',
    'acquire',
    'a',
    '--ttl',
    '1h',
    '--holder',
    'h',
    '--url',
    cluster.url('n1'),
    '--json',
  ])
  const { token } = JSON.parse(granted.out) as { token: number }
  await cluster.kill('n2')
  const alone = await inProcess([
    'lease',
    'renew',
    'a',
    '--token',
    String(token),
    '--timeout',
    '2s',
    '--url',
    cluster.url('n1'),
  ])
  t.equal(alone.code, 3, 'one of two members is not a quorum')
  await cluster.kill('n1')

  const into = join(scratch(t), 'new')
  const args = ['recover', 'quorum', '--data', cluster.data('n1')]
  t.match(await inProcess(args), { code: 2, err: /--into is required\n.*--accept-loss is required/ })
  const all = [...args, '--into', into, '--accept-loss', '--json']
  for (const nowhere of ['127.0.0.1:0', '0.0.0.0:7421', '[::]:7421']) {
    const refused = await inProcess([...all, '--peer-listen', nowhere])
    t.match(refused, { code: 2, err: /--peer-listen must be an address that other members can reach/ }, nowhere)
  }
  const report = await inProcess([...all, '--peer-listen', '10.0.0.1:7777'])
  t.equal(report.code, 0, report.err)
  const { tokenFloor, lost } = JSON.parse(report.out) as { tokenFloor: number; lost: string[] }
  t.ok(tokenFloor > 2 ** 40)
  t.ok(lost.some((line) => line.includes('must never be started again')))
  t.match(await inProcess([...args, '--into', into, '--accept-loss']), { code: 1, err: /not empty/ })
  const server = await serving(t, into)
  t.match(await inProcess(['lease', 'get', 'a', '--url', server.url]), { code: 0, out: /holder +h/ })
  t.match(await inProcess(['cluster', 'status', '--url', server.url]), { code: 0, out: /10\.0\.0\.1:7777/ })
})
