/** Runs the shipped Envoy configuration on loopback, in front of a backend that responds like an LLM. */
import { spawn } from 'node:child_process'
import { createHmac, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import type { Test } from 'tap'
import { parse } from 'yaml'
import { blocksOf } from '../docs/tour/blocks.js'
import { ROOT } from '../docs/tour/pages.js'
import { edited } from '../docs/tour/programs.js'
import { send } from '../server/api/gateway/send.js'
import { listenOnFreePort } from '../support/listen.js'
import { scratch } from '../support/process.js'
import { ENVOY, hasEnvoy } from '../support/system/envoy.js'
import { freePorts } from '../support/system/ports.js'
import { killAtExit } from '../system/chaos/exit-hooks.js'
import type { Upstreams } from './gateway.js'
import type { KubeObject } from './render.js'
import { eventually, shippedFile } from './shipped-file.js'

/** A part of a configuration, which Envoy validates. */
export type Fields = KubeObject['spec']

const JWT_KEY = randomBytes(32)

export const envoyMissing = !hasEnvoy() && 'needs Envoy: run scripts/install-envoy.sh'
export const GUIDE = 'deploy/gateways/envoy.md'
/** The usage that the backend reports. */
export const TOKENS = 600

export const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')
export const SHIPPED = read('deploy/gateways/envoy.yaml')

/** The first block of a page that contains `part`. */
export function snippet(part: string, indent = 0, page = GUIDE): string {
  const block = blocksOf(read(page)).find(({ text }) => text.includes(part))!
  return `${block.text.replaceAll(/^/gm, ' '.repeat(indent))}\n`
}

/** The guide's recipes, by heading. Each is parsed alone, as by a reader who copies only that one. */
export function recipes(): Record<string, Fields> {
  const parts = /^## Recipes$.*?(?=^## )/ms.exec(read(GUIDE))![0].split(/^### /m).slice(1)
  return Object.fromEntries(parts.map((part) => [part.split('\n', 1)[0], parse(blocksOf(part)[0]!.text)]))
}

/** The settings of the HTTP connection manager in a parsed envoy.yaml. */
export const managerOf = (config: Fields): Fields =>
  config.static_resources.listeners[0].filter_chains[0].filters[0].typed_config

/** The values of istio.yaml's patches for one kind of object. */
export const istioPatches = (kind: string): Fields[] =>
  parse(read('deploy/gateways/istio.yaml'))
    .spec.configPatches.filter(({ applyTo }: Fields) => applyTo === kind)
    .map(({ patch }: Fields) => patch.value)

/** The first match in the shipped file, to use as the key of an edit. */
export const section = (pattern: RegExp): string => pattern.exec(SHIPPED)![0]

export function bearer(claims: object, key = JWT_KEY): { authorization: string } {
  const parts = [{ alg: 'HS256' }, { iss: 'my-issuer', aud: 'my-api', ...claims }]
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')
  return { authorization: `Bearer ${signed}.${createHmac('sha256', key).update(signed).digest('base64url')}` }
}

/** Echoes each request, with a usage. Flags in the query string change the response. */
export async function startBackend(t: Test) {
  const server = createServer({ maxHeaderSize: 2 ** 17 }, async (request, response) => {
    const { method, url, headers } = request
    const has = (flag: string) => url!.split(/[?&]/).includes(flag)
    const usage = has('no-usage') ? null : { total_tokens: TOKENS }
    const body = has('large') ? 'x'.repeat(2 ** 21) : await text(request)
    const json = JSON.stringify({ method, url, headers, body, usage })
    response.statusCode = has('error') ? 500 : 200
    response.setHeader('content-type', `${has('stream') ? 'text/event-stream' : 'application/json'}; charset=utf-8`)
    if (has('stream')) response.write('data: {"usage":null}\n\n')
    if (has('hang')) return
    if (has('stream')) response.end(`data: ${json}\n\ndata: [DONE]\n\n`)
    else if (headers['accept-encoding']) response.setHeader('content-encoding', 'gzip').end(gzipSync(json))
    else response.end(json)
  })
  return { server, backendPort: await listenOnFreePort(t, server) }
}

/** Runs a script whose last command is `envoy`, until the test ends. Resolves with its folder once it serves on `port`. */
export async function runEnvoy(t: Test, script: string, files: Record<string, string>, port: number, env = {}) {
  const cwd = scratch(t)
  for (const [name, content] of Object.entries(files)) writeFileSync(join(cwd, name), content)
  const alias = 'envoy() { exec "$0" --disable-hot-restart --concurrency 2 --log-level error "$@"; }'
  const child = spawn('bash', ['-ec', `${alias}\n${script}`, ENVOY], {
    cwd,
    env: { PATH: process.env.PATH, TMPDIR: cwd, ...env },
  })
  killAtExit(child)
  const [log, closed] = [text(child.stderr), once(child, 'close')]
  t.teardown(async () => {
    child.kill('SIGKILL')
    await closed
  })
  // Envoy rejects this path before any filter runs.
  await eventually(async () => child.exitCode !== null || (await send(port, '/%2F')).status === 400)
  if (child.exitCode !== null) throw new Error(`Envoy did not start: ${await log}`)
  return cwd
}

/** Resolves with Envoy's port. `edits` changes the parsed file, or replaces the first occurrence of each of its keys. */
export async function startEnvoy(
  t: Test,
  upstreams: Upstreams,
  edits: Record<string, string> | ((config: Fields) => void) = {},
): Promise<number> {
  const { memberPorts, backendPort, secret } = upstreams
  const [port] = (await freePorts(1)) as [number]
  const local = (port?: number) => `127.0.0.1, port_value: ${port}`
  const config = shippedFile('gateways/envoy.yaml', {
    ...Object.fromEntries(
      [0, 1, 2].map((at) => [`192.0.2.${at + 1}, port_value: 7480`, local(memberPorts[at % memberPorts.length])]),
    ),
    '192.0.2.10, port_value: 8080': local(backendPort),
    '0.0.0.0, port_value: 8000': local(port),
  })
  const jwks = JSON.stringify({ keys: [{ kty: 'oct', k: JWT_KEY.toString('base64url') }] })
  const parsed = parse(config)
  if (typeof edits === 'function') edits(parsed)
  const changed = typeof edits === 'function' ? JSON.stringify(parsed) : edited(config, edits)
  const files = { 'envoy.yaml': changed, 'jwks.json': jwks }
  await runEnvoy(t, 'envoy -c envoy.yaml', files, port, { GATEWAY_SECRET: secret })
  return port
}
