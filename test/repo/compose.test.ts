/** Checks compose.yaml: each member's settings are valid and consistent, and no port is published beyond loopback. */
import { readFileSync } from 'node:fs'
import { commands, resolveSettings } from '@leasehold/server/cli'
import t from '#tap'
import { inProcess, scratch } from '../support/process.js'

const text = readFileSync(new URL('../../../compose.yaml', import.meta.url), 'utf8')
const serve = commands.find(({ name }) => name === 'serve')!
/** Each service's lines, by name. Lists are written as JSON on one line. */
const services = new Map(
  [...text.matchAll(/^ {2}(n\d):\n((?: {4}.*\n)+)/gm)].map(([, name = '', lines = '']) => [name, lines]),
)
const list = (name: string, key: string): string[] =>
  JSON.parse(new RegExp(`^ {4}${key}: (\\[.*\\])$`, 'm').exec(services.get(name)!)![1]!) as string[]
const env = Object.fromEntries(
  [...text.matchAll(/^ {4}(LEASEHOLD_\w+): (.*)$/gm)].map(([, name, value]) => [name, value]),
)

t.test('the keys service creates every file that the members refer to', async (t) => {
  const folder = scratch(t)
  const [, args] = /^ {2}keys:\n.*\n {4}command: (.*)\n {4}volumes: \["keys:\/data"\]$/m.exec(text)!
  t.match(await inProcess(JSON.parse(args!.replace('/data', folder))), { code: 0 })
  t.equal(Object.keys(env).length, 7)
  for (const path of Object.values<string>(env)) t.not(readFileSync(path.replace('/keys', folder)).length, 0, path)
})

t.test('each of the three members has valid settings and its own name', async (t) => {
  t.same([...services.keys()], ['n1', 'n2', 'n3'])
  const lists = [...services.keys()].map((name) => {
    const { settings } = resolveSettings(serve, list(name, 'command').slice(1), env)
    t.same([settings.name, settings.data, settings.insecure], [name, '/data', false])
    t.match(services.get(name), /^ {4}<<: \*member$/m)
    return settings.cluster
  })
  t.equal(new Set(lists).size, 1, 'the same list for all')
  t.equal(lists[0], 'n1=n1:7421,n2=n2:7421,n3=n3:7421')
})

t.test('each member advertises its published loopback port and keeps its data in a volume', async (t) => {
  for (const name of services.keys()) {
    const [port] = list(name, 'ports')
    const [host, outside, inside] = port!.split(':')
    const { settings } = resolveSettings(serve, list(name, 'command').slice(1), env)
    t.equal(settings.advertise, `https://${host}:${outside}`)
    t.same([host, inside], ['127.0.0.1', '7420'])
    t.same(list(name, 'volumes'), [`${name}:/data`, 'keys:/keys:ro'])
    t.match(text, new RegExp(`^volumes:\\n(?: {2}n\\d:\\n)* {2}${name}:$`, 'm'))
  }
})
