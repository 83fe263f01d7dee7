/** Runs the Dockerfile in a scratch folder, and checks that the server in its last stage starts, serves and stops. */

import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { EtcdCluster, etcdMissing } from '#bench/system/etcd-cluster.js'
import t from '#tap'
import { scratch } from '../support/process.js'
import { build, type Image, ignored, parseDockerfile } from './dockerfile.js'

const root = join(import.meta.dirname, '..', '..', '..')
const instructions = parseDockerfile(readFileSync(join(root, 'Dockerfile'), 'utf8'))
const dockerignore = readFileSync(join(root, '.dockerignore'), 'utf8')
const CLOSE_LIMIT_MS = 10_000

/** Starts the image's command with its data in the scratch folder, on a free loopback port. */
function start(image: Image, data: string, ...flags: string[]): ChildProcess {
  const [program, ...args] = [...image.entrypoint, ...image.cmd, ...flags].map((word) => {
    return word === '/data' ? data : word.replace(/^0\.0\.0\.0:\d+$/, '127.0.0.1:0')
  })
  return spawn(program === 'node' ? process.execPath : program!, args, {
    cwd: join(image.root, image.workdir),
    env: { ...process.env, ...image.env },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
}

/** Reads the URL from the server's `serving` log event. */
async function urlOf(server: ChildProcess): Promise<string> {
  for await (const line of createInterface({ input: server.stdout! })) {
    const url = /"event":"serving","url":"([^"]+)"/.exec(line)?.[1]
    if (url !== undefined) return url
  }
  throw new Error('the server ended before it served')
}

/** Runs the image's health check against `url` and returns its exit code. */
function healthOf(image: Image, url: string): number | null {
  const [program, ...args] = image.healthcheck.map((word) => word.replace('http://127.0.0.1:7420', url))
  return spawnSync(program === 'node' ? process.execPath : program!, args, { timeout: CLOSE_LIMIT_MS }).status
}

const skip = etcdMissing()

t.test('the Dockerfile builds a server that is healthy and stops on SIGTERM', { timeout: 900_000 }, async (t) => {
  // Outside the repository: inside it, Node would find a package that the image lacks in a parent folder.
  const folder = scratch(t)
  const image = build(instructions, {
    context: root,
    dockerignore,
    scratch: folder,
    // Reuses the packages that `npm ci` has just cached.
    env: { npm_config_prefer_offline: 'true', npm_config_update_notifier: 'false' },
  })
  t.equal(image.user, '1000:1000', 'the server does not run as root, and Kubernetes can verify that')
  t.same(image.volumes, ['/data'])
  t.ok(existsSync(join(image.root, 'data')), 'the volume has an owner')
  t.notOk(existsSync(join(image.root, 'app/node_modules/typescript')), 'the image has no compiler')
  t.notOk(existsSync(join(image.root, 'app/test')), 'the image has no tests')

  const server = start(image, join(folder, 'state'))
  t.teardown(() => server.kill('SIGKILL'))
  const url = await urlOf(server)
  t.equal(healthOf(image, url), 0, 'healthy')
  for (const file of ['', 'main.js', 'licenses.txt'])
    t.equal((await fetch(`${url}/console/${file}`)).status, 200, `it serves /console/${file}`)
  server.kill('SIGTERM')
  const [code] = await once(server, 'exit', { signal: AbortSignal.timeout(CLOSE_LIMIT_MS) })
  t.equal(code, 0)
  t.equal(healthOf(image, url), 1, 'a server that is gone is not healthy')

  await t.test('it also runs on etcd', { skip }, async (t) => {
    const etcd = await EtcdCluster.start()
    t.teardown(() => etcd.close())
    const member = start(image, join(folder, 'on-etcd'), '--etcd', etcd.endpoints.join())
    t.teardown(() => member.kill('SIGKILL'))
    t.match(await (await fetch(`${await urlOf(member)}/v1/cluster`)).json(), { engine: 'etcd', leader: 'n1' })
  })
})

t.test('unsupported and invalid instructions are rejected', async (t) => {
  const options = { context: root, dockerignore, scratch: scratch(t), env: {} }
  const buildText = (text: string) => build(parseDockerfile(text), options)
  t.throws(() => buildText('COPY a b'), /COPY comes before any FROM/)
  t.throws(() => buildText('FROM x\nSHELL ["sh"]'), /line 2: SHELL is not supported/)
  t.throws(() => buildText('FROM x\nCOPY nothing-here ./'), /line 2: there is no nothing-here/)
  t.throws(() => buildText('FROM x\nCOPY --from=other a b'), /no stage is named other/)
  t.throws(() => buildText('FROM x\nCOPY test test'), /\.dockerignore leaves out test/)
  t.throws(() => buildText('FROM x\nRUN touch /etc/x'), /RUN leaves its WORKDIR/)
  t.throws(() => buildText('FROM x\n# why\nRUN exit \\\n  3'), /line 3: exit 3 exited with 3/)
  t.throws(() => buildText(''), /there is no stage/)
  t.throws(() => parseDockerfile('FROM'), /line 1 is not an instruction/)
})

t.test('.dockerignore excludes build output and data, and keeps the sources', async (t) => {
  for (const path of [
    'node_modules',
    'server/node_modules/x',
    'server/dist/a.js',
    'a.tsbuildinfo',
    '.git/HEAD',
    'data/x',
  ]) {
    t.ok(ignored(path, dockerignore), path)
  }
  for (const path of ['package.json', 'server/cli/main.ts', 'server/database.ts'])
    t.notOk(ignored(path, dockerignore), path)
})
