/** The lease-only entry point, as packaged: it works from both module systems, and loads only what leases need. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import t from '#tap'
import { serve } from '../support/member.js'

const root = join(import.meta.dirname, '../../..')
const LIST_SOURCES = new URL('../packaging/list-sources.child.js', import.meta.url).href

/** Runs a program in a new process, and parses the JSON that it prints. */
async function run(type: 'module' | 'commonjs', program: string): Promise<unknown> {
  const args = [`--input-type=${type}`, '-e', program]
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: root, timeout: 120_000 })
  return JSON.parse(stdout)
}

for (const name of ['leasehold', '@leasehold/client']) {
  for (const [type, load] of [
    ['module', 'await import'],
    ['commonjs', 'require'],
  ] as const) {
    t.test(`${name}/lease (${type}) takes a lease from a server, with the main entry's classes`, async (t) => {
      const served = await serve()
      t.teardown(() => served.close())
      const { url } = served
      const program = `(async () => {
        const leases = ${load}('${name}/lease')
        const client = leases.createLeaseClient({ endpoints: ['${url}'] })
        const lease = await client.acquire('jobs', { ttl: '1m' })
        const error = await client.acquire('jobs').catch((error) => error)
        const released = await lease.release()
        const main = ${load}('${name}')
        const full = main.createClient({ endpoints: ['${url}'] })
        const next = await full.acquire('jobs')
        await Promise.all([client.close(), full.close()])
        console.log(JSON.stringify({
          tokens: [lease.token, next.token],
          held: error instanceof leases.LeaseHeldError,
          released,
          sameLeaseClass: lease.constructor === next.constructor,
          differentExports: Object.keys(leases).filter((key) => leases[key] !== main[key]),
        }))
      })()`
      const expected = { tokens: [1, 2], held: true, released: true, sameLeaseClass: true, differentExports: [] }
      t.same(await run(type, program), expected)
    })
  }
}

// The CommonJS build is converted file by file from the ES modules, so both load the same code.
t.test('the lease-only entry loads no module for quotas, pools, watches or caches', async (t) => {
  const loadedBy = async (entry: string) => {
    const args = ['--import', LIST_SOURCES, '-e', `require('${entry}')`]
    const { stderr } = await promisify(execFile)(process.execPath, args, { cwd: root })
    return stderr.split('\n').map((url) => url.slice(pathToFileURL(root).href.length))
  }
  const [leaseOnly, main] = await Promise.all([loadedBy('leasehold/lease'), loadedBy('leasehold')])
  for (const part of ['/quota/', '/pool/', '/watch/', '/history/', '/lru-cache/']) {
    const inPart = (path: string) => path.includes(part)
    t.same(leaseOnly.filter(inPart), [], `the lease-only entry does not load ${part}`)
    t.ok(main.some(inPart), `the main entry loads ${part}`)
  }
})
