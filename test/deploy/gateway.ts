/** Runs the shipped gateway configurations, with their addresses and paths replaced. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { send } from '../server/api/gateway/send.js'
import { isListening } from '../support/listen.js'
import { scratch } from '../support/process.js'
import { nginxTempPaths } from '../support/system/nginx.js'
import { freePorts } from '../support/system/ports.js'
import { eventually, shippedFile } from './shipped-file.js'

export const GATEWAYS = ['nginx', 'traefik', 'caddy'] as const
export type GatewayName = (typeof GATEWAYS)[number]

const FILES = { nginx: ['nginx.conf'], traefik: ['traefik.yaml', 'traefik-routes.yaml'], caddy: ['Caddyfile'] }
const ARGS = { nginx: ['-g', 'daemon off;', '-c'], traefik: ['--configFile'], caddy: ['run', '--config'] }

/** Lengthens a configuration's timeouts, so that a stall of a busy machine does not look like an outage. */
const patient = (text: string): string =>
  text.replaceAll(/(?<=timeout:? )(?:1s|900ms)/gi, '60s').replaceAll('&whenUnavailable=', '&timeoutMs=10000$&')

export interface Upstreams {
  readonly memberPorts: readonly number[]
  readonly backendPort: number
  readonly secret: string
}

interface Variant {
  /** The user's changes: the first occurrence of each key is replaced. */
  readonly edits?: Readonly<Record<string, string>>
  /** More files for the configuration's folder, by name. */
  readonly files?: Readonly<Record<string, string>>
  /** Keeps the short timeouts of the files. */
  readonly shippedTimeouts?: boolean
}

/** Resolves with the gateway's port once it has loaded its routes. It stops when the test ends. */
export async function startGateway(
  t: Test,
  name: GatewayName,
  upstreams: Upstreams,
  { edits = {}, files = {}, shippedTimeouts = false }: Variant = {},
): Promise<number> {
  const { memberPorts, backendPort, secret } = upstreams
  const folder = scratch(t)
  // Under root, the workers of nginx run as another user.
  chmodSync(folder, 0o755)
  const [port, checksPort] = (await freePorts(2)) as [number, number]
  const replacements = {
    ...Object.fromEntries(
      [0, 1, 2].map((at) => [`192.0.2.${at + 1}:7480`, `127.0.0.1:${memberPorts[at % memberPorts.length]}`]),
    ),
    '192.0.2.10:8080': `127.0.0.1:${backendPort}`,
    '127.0.0.1:7423': `127.0.0.1:${checksPort}`,
    'listen 80': `listen 127.0.0.1:${port}`,
    '":80"': `127.0.0.1:${port}`,
    ':80 {': `:${port} {\n\tbind 127.0.0.1`,
    '/etc/leasehold': folder,
    '/var/log/nginx': folder,
    '/run/': `${folder}/`,
    'access_log off;': `access_log off; ${nginxTempPaths(folder)}`,
  }
  const texts = FILES[name].map((file) => shippedFile(`gateways/${file}`, replacements))
  for (const [from, to] of Object.entries(edits)) {
    const at = texts.findIndex((text) => text.includes(from))
    if (at === -1) throw new Error(`the configuration of ${name} does not contain ${from}`)
    texts[at] = texts[at]!.replace(from, () => to)
  }
  for (const [at, file] of FILES[name].entries())
    writeFileSync(join(folder, file), shippedTimeouts ? texts[at]! : patient(texts[at]!))
  for (const [file, text] of Object.entries(files)) writeFileSync(join(folder, file), text)
  writeFileSync(join(folder, 'secret.conf'), `proxy_set_header Leasehold-Gateway-Secret "${secret}";`)
  const env = { PATH: process.env.PATH, HOME: folder, GATEWAY_SECRET: secret }
  const child = spawn(name, [...ARGS[name], join(folder, FILES[name][0]!)], { env, cwd: folder })
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (data) => {
      output += data
    })
  const closed = once(child, 'close')
  t.teardown(async () => {
    // The master process of nginx must stop its workers.
    child.kill(name === 'nginx' ? 'SIGTERM' : 'SIGKILL')
    await closed
  })
  // Caddy opens its listeners in any order, and responds with 502 until the one for checks is open.
  if (name === 'caddy') await eventually(async () => child.exitCode !== null || isListening(checksPort))
  // Traefik responds with a plain 404 until it has read its routes.
  await eventually(async () => child.exitCode !== null || !(await send(port, '/api/')).body.startsWith('404 page'))
  if (child.exitCode !== null) throw new Error(`${name} did not start: ${output}`)
  return port
}
