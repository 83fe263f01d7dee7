/** Builds the Dockerfile with buildah, and runs the image. docs/reference/install.md lists what this covers. */
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from '#tap'
import { scratch } from '../../support/process.js'
import { EtcdCluster, etcdMissing } from '../../support/system/etcd-cluster.js'
import { NetworkNamespaces } from '../../support/system/network.js'
import { waitFor } from '../../support/until.js'
import { baseRootFolder } from './base-image.js'
import { Image, imageUnavailable } from './image.js'

const skip = etcdMissing()
const ADMIN_KEY = 'a'.repeat(64)
const AS_ADMIN = ['env', `LEASEHOLD_CREDENTIAL=${ADMIN_KEY}`, 'leasehold']

t.test('the image', { skip: imageUnavailable() ?? false, timeout: 1_800_000 }, async (t) => {
  // The image's ports are fixed, so it gets a network of its own.
  const network = new NetworkNamespaces(0)
  t.teardown(() => network.close())
  const prefix = ['nsenter', `--net=/run/netns/${network.hub}`]
  const image = new Image({ base: await baseRootFolder((step) => t.comment(step)), folder: scratch(t), prefix })
  t.comment('building the image')
  const config = await image.build()
  const health = async () => (await image.exec(...config.Healthcheck.Test.slice(1))).code
  const leasehold = async (line: string) => {
    const { code, output } = await image.exec(...AS_ADMIN, ...line.split(' '), '--json')
    if (code !== 0) throw new Error(`leasehold ${line} exited with ${code}: ${output}`)
    return JSON.parse(output) as { token: number }
  }

  /** Runs the entry point until it is ready. Returns a function that signals the server, and waits for its exit code. */
  async function serve(t: Test, args: readonly string[], ...variables: readonly string[]) {
    const { child, output, exited } = image.start('env', ...variables, ...config.Entrypoint, ...args)
    const [line] = await waitFor('the server serves', () => {
      if (child.exitCode !== null) throw new Error(`the server has exited: ${output()}`)
      return /\{.*"event":"serving".*\n/.exec(output())
    })
    const { pid } = JSON.parse(line) as { pid: number }
    t.match(readFileSync(`/proc/${pid}/status`, 'utf8'), /^Uid:(\t1000){4}\nGid:(\t1000){4}$/m, 'it runs as its user')
    await waitFor('the server is ready', async () => (await image.exec(...AS_ADMIN, 'status')).code === 0)
    return (signal: NodeJS.Signals) => {
      process.kill(pid, signal)
      return exited
    }
  }

  await t.test('has a numeric user, a volume, and no compiler or tests', async (t) => {
    t.same([config.User, config.Volumes], ['1000:1000', { '/data': {} }])
    t.match(statSync(image.volume), { uid: 1000, gid: 1000, mode: 0o40700 })
    for (const path of ['/app/node_modules/typescript', '/app/test', '/app/server/cli'])
      t.equal((await image.exec('test', '!', '-e', path)).code, 0, `no ${path}`)
  })

  await t.test('runs the command by name from any directory, and in the released ways', async (t) => {
    const { version } = JSON.parse(readFileSync(join(import.meta.dirname, '../../../../package.json'), 'utf8'))
    const expected = await image.exec(...config.Entrypoint, '--version')
    t.same([expected.code, expected.output.includes(version)], [0, true])
    for (const command of ['cd / && leasehold', 'node server/bin/leasehold.mjs', 'node_modules/.bin/leasehold'])
      t.same(await image.exec('sh', '-c', `${command} --version`), expected, command)
  })

  await t.test('exits without an admin key, and names the variable', async (t) => {
    t.match(await image.exec(...config.Entrypoint, ...config.Cmd), { code: 1, output: /LEASEHOLD_ACCESS_INIT_KEY/ })
  })

  await t.test('serves with one, keeps a lease on its volume, and stops on SIGTERM', async (t) => {
    t.equal(await health(), 1, 'unhealthy without a server')
    let stop = await serve(t, config.Cmd, `LEASEHOLD_ACCESS_INIT_KEY=${ADMIN_KEY}`)
    t.equal(await health(), 0)
    t.match(await image.exec('leasehold', 'lease', 'list'), { output: /credential/ }, 'it serves no anonymous caller')
    for (const file of ['', 'main.js', 'licenses.txt']) {
      const script = `fetch('http://127.0.0.1:7420/console/${file}').then((r) => console.log(r.status))`
      t.same(await image.exec('node', '-e', script), { code: 0, output: '200\n' }, `/console/${file}`)
    }
    t.match(await image.exec(...AS_ADMIN, 'run', 'once', '--', 'echo', 'ran'), { code: 0, output: /^ran$/m })
    const { token } = await leasehold('lease acquire job --holder one --ttl 1h')
    t.equal(statSync(join(image.volume, 'owner')).uid, 1000, 'its data is in the volume')
    t.equal(await stop('SIGTERM'), 0)

    stop = await serve(t, config.Cmd)
    t.match(await leasehold('lease get job'), { holder: 'one', token }, 'the volume has the key too')
    t.equal(await stop('SIGTERM'), 0)
  })

  await t.test('serves on etcd', { skip }, async (t) => {
    const etcd = await EtcdCluster.start({ hosts: [{ ip: '127.0.0.1', prefix }] })
    t.teardown(() => etcd.close())
    const stop = await serve(t, ['serve', '--data', '/data/on-etcd', '--etcd', etcd.endpoints.join()])
    t.match(await leasehold('status'), { engine: 'etcd', leader: 'n1' })
    t.match(await leasehold('lease acquire job --holder two --ttl 1h'), { holder: 'two' })
    t.equal(await stop('SIGTERM'), 0)
  })
})
