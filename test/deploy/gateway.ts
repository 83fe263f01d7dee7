/** Runs the shipped gateway configurations, with only their addresses and paths replaced. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { nginxTempPaths } from '#bench/system/nginx.js'
import { freePorts } from '#bench/system/ports.js'
import { scratch } from '../cli/support/process.js'
import { send } from '../gateway/send.js'
import { eventually, shippedFile } from './shipped-file.js'

export const GATEWAYS = ['nginx', 'traefik', 'caddy'] as const
export type GatewayName = (typeof GATEWAYS)[number]

const FILES = { nginx: ['nginx.conf'], traefik: ['traefik.yaml', 'traefik-routes.yaml'], caddy: ['Caddyfile'] }
const ARGS = { nginx: ['-g', 'daemon off;', '-c'], traefik: ['--configFile'], caddy: ['run', '--config'] }

interface Upstreams {
  readonly memberPorts: readonly number[]
  readonly backendPort: number
  readonly secret: string
}

/** Resolves with the gateway's port once it has loaded its routes. It stops when the test ends. */
export async function startGateway(t: Test, name: GatewayName, upstreams: Upstreams): Promise<number> {
  const { memberPorts, backendPort, secret } = upstreams
  const folder = scratch(t)
  const [port, checksPort] = (await freePorts(2)) as [number, number]
  const replacements = {
    ...Object.fromEntries(memberPorts.map((member, at) => [`192.0.2.${at + 1}:7422`, `127.0.0.1:${member}`])),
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
  for (const file of FILES[name]) writeFileSync(join(folder, file), shippedFile(`gateways/${file}`, replacements))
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
  // Traefik responds with a plain 404 until it has read its routes.
  await eventually(async () => child.exitCode !== null || !(await send(port, '/api/')).body.startsWith('404 page'))
  if (child.exitCode !== null) throw new Error(`${name} did not start: ${output}`)
  return port
}
