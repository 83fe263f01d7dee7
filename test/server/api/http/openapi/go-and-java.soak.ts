/**
 * Generates a Go and a Java client with the commands of the HTTP guide, compiles them, and runs a tour through each. The
 * members run on etcd, where fencing tokens exceed 10^15.
 */
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from '#tap'
import { outputOf, programsMissing } from '../../../../deploy/programs.js'
import { blocksOf } from '../../../../docs/tour/blocks.js'
import { ROOT } from '../../../../docs/tour/pages.js'
import { edited } from '../../../../docs/tour/programs.js'
import { scratch } from '../../../../support/process.js'
import { ProcessCluster } from '../../../../support/process-cluster.js'
import { EtcdCluster, etcdMissing } from '../../../../support/system/etcd-cluster.js'

const GUIDE = 'examples/lock-over-http.md'
const GO_MOD = 'module tour\n\ngo 1.27\n\nrequire github.com/oapi-codegen/runtime v1.10.1\n'
/** It must be escaped in a path. */
const KEY = 'acme/eu 1+2%?'

interface Client {
  /** A word that only this client's block of the guide has. */
  readonly generator: string
  readonly source: string
  /** Compiles all generated code. */
  readonly build: string
  readonly run: string
}

const GO: Client = { generator: 'oapi-codegen', source: 'tour.go', build: 'go build -o tour .', run: './tour' }
const JAVA: Client = {
  generator: 'openapi-generator',
  source: 'Tour.java',
  build: 'mvn -q -f leasehold compile dependency:copy-dependencies -DoutputDirectory=target/lib',
  run: "java -cp 'leasehold/target/classes:leasehold/target/lib/*' Tour.java",
}

function needing(...programs: string[]) {
  const skip = etcdMissing() || (programsMissing(...programs) && `needs ${programs.join(', ')} on the PATH`)
  return { skip }
}

async function checkTour(t: Test, folder: string, { generator, source, build, run }: Client): Promise<void> {
  const etcd = await EtcdCluster.start()
  t.teardown(() => etcd.close())
  const cluster = new ProcessCluster(t, { etcd: etcd.endpoints })
  const leader = await cluster.serve('n1', 'n2')
  const url = cluster.url(leader)
  const shell = (script: string, ...args: string[]) => outputOf(['sh', '-ec', `cd "$0"\n${script}`, folder, ...args])

  const blocks = blocksOf(readFileSync(join(ROOT, GUIDE), 'utf8'))
  const commands = blocks.find(({ note, text }) => note === 'generator' && text.includes(generator))!
  copyFileSync(join(ROOT, 'test/server/api/http/openapi', source), join(folder, source))
  await shell(edited(commands.text, { 'http://127.0.0.1:7420': url }))
  await shell(build)

  const now = new Date()
  const output = await shell(`${run} "$@"`, url, 'billing/', KEY)
  t.comment(`The output of ${source}:\n${output}`)

  const { events } = (await (await fetch(`${url}/v1/history`)).json()) as { events: { token: number }[] }
  const tokens = events.map(({ token }) => token)
  t.ok(tokens[0]! > 1e15, 'the token needs 64 bits')
  t.same(output.trimEnd().split('\n'), expectedLines(tokens, now))
}

/** `tokens` are those of the history's events. */
function expectedLines([token, , ...versions]: readonly number[], now: Date): string[] {
  const [startMs, endMs] = [0, 1].map((later) => Date.UTC(now.getUTCFullYear(), now.getUTCMonth() + later))
  return [
    `acquired billing/export: token ${token} for 600000 ms`,
    'second acquire: 409 LEASE_HELD by host-1',
    `renewed: token ${token}`,
    'read by token: held by host-1',
    'released: true',
    `late renewal: 410 LEASE_LOST, token ${token} was released`,
    'rate: 10 per 2678400000 ms',
    'take without a body: 1 taken',
    'take of 9: 9 taken, 0 left',
    'take of 10: 429 QUOTA_EXCEEDED, retry in 31 days',
    'allowance: 5000000000000 per month',
    'take: 4999000000000 left',
    'take: 4998000000000 left',
    'take: 4997000000000 left',
    'settle by receipt: 4996999999993 left',
    'charge without a take: 4996999999990 left',
    `key ${KEY}: 3000000010 used, in a window of ${endMs! - startMs!} ms until ${endMs}`,
    `usage of ${KEY}: 3000000010 billable until ${new Date(endMs!).toISOString()}`,
    'allowance after setting only a rate: 5000000000000',
    'assigned an anchor: 0 failures',
    `history: granted export ${token}`,
    `history: released export ${token}`,
    ...['api', 'llm', 'llm', 'llm'].map((quota, at) => `history: quotaSet ${quota} ${versions[at]}`),
  ]
}

t.test('a Go client from oapi-codegen', needing('go', 'curl'), async (t) => {
  const folder = scratch(t)
  writeFileSync(join(folder, 'go.mod'), GO_MOD)
  await checkTour(t, folder, GO)
})

t.test('a Java client from openapi-generator', needing('javac', 'mvn', 'curl'), (t) => checkTour(t, scratch(t), JAVA))
