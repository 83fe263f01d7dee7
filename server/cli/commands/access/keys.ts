/**
 * `leasehold access init` and `access key ...`. Keys are generated locally and only their hash is sent to the cluster,
 * so a lost response cannot lose a key.
 */

import { rmSync, writeFileSync } from 'node:fs'
import { isToken, keyIdOf, parseDuration } from '@leasehold/protocol'
import { hashKey, newKey } from '../../../api/access/keys.js'
import type { Body, Problem } from '../../api/bodies.js'
import { readCredential } from '../../api/credential.js'
import { type ApiResponse, isInDoubt } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { CliError, command, EXIT, type Io } from '../../framework/command.js'
import { jsonLine, table } from '../../io/output.js'

const expiryText = ({ expiresAt, expired }: Body<'Key'>): string =>
  `${expiresAt ?? 'never'}${expired ? ' (expired)' : ''}`

const out = {
  type: 'string',
  format: 'path',
  help: 'write the key to this new file, readable only by you (default: print it)',
} as const

const showsAuthentication = (problem: Problem): boolean =>
  problem.code === 'ACCESS_CONFLICT' || problem.missing !== undefined

const init = command({
  name: 'access init',
  summary: 'enable authentication and create the admin API key',
  operands: [],
  flags: { out, ...clientFlags },
  notes: ['Afterward clients must authenticate with an API key, a JWT or a client certificate. This cannot be undone.'],
  run({ settings, io }) {
    // This needs no credential, and the configured credential file may be the one that is about to be written.
    const http = connect({ ...settings, 'credential-file': undefined }, { ...io, env: {} })
    return registerKey(settings, io, 'authentication is enabled: ', (hash) =>
      http
        .request<Body<'Key'>>({ method: 'POST', path: '/v1/access/init', body: { hash } })
        .catch((error: CliError) => {
          if (error.body === undefined || !showsAuthentication(error.body)) throw error
          throw new CliError(
            EXIT.rejected,
            'authentication is already enabled; use "access key create" for more keys',
            error.body,
          )
        }),
    )
  },
})

const create = command({
  name: 'access key create',
  summary: 'create an API key for a principal',
  operands: [{ name: 'PRINCIPAL', format: 'name' }],
  flags: {
    role: {
      type: 'string',
      many: true,
      format: 'name',
      value: 'ROLE',
      help: 'also grant this role to the principal',
    },
    expires: {
      type: 'string',
      format: 'keyTtl',
      value: 'DURATION',
      help: 'expire the key after this long, such as 90d (default: never)',
    },
    out,
    from: {
      type: 'string',
      format: 'path',
      help: 'register the key in this file (32 or more random characters) instead of generating one',
    },
    ...clientFlags,
  },
  validate: ({ out, from }) => (out !== undefined && from !== undefined ? ['--out and --from cannot be combined'] : []),
  notes: ['The key is shown only once. A principal may have several keys, all with the same permissions.'],
  run({ settings, operands: [principal], io }) {
    const http = connect(settings, io)
    const ttlMs = settings.expires === undefined ? undefined : parseDuration(settings.expires, 'expires')
    return registerKey(settings, io, '', (hash) =>
      http.request<Body<'Key'>>({
        method: 'POST',
        path: '/v1/access/keys',
        body: { principal, roles: settings.role, ttlMs, hash },
      }),
    )
  },
})

const list = command({
  name: 'access key list',
  summary: 'list API keys, optionally those of one principal',
  operands: [{ name: 'PRINCIPAL', format: 'name', optional: true }],
  flags: clientFlags,
  async run({ settings, operands: [principal = ''], io }) {
    const path = `/v1/access/keys${principal === '' ? '' : `?${new URLSearchParams({ principal })}`}`
    const response = await connect(settings, io).request<Body<'Keys'>>({ method: 'GET', path })
    const rows = response.body.keys.map((key) => [key.id, key.principal, key.createdAt, key.createdBy, expiryText(key)])
    await io.out(
      settings.json ? jsonLine(response) : table(['ID', 'PRINCIPAL', 'CREATED', 'BY', 'EXPIRES'], rows, io.color),
    )
  },
})

const revoke = command({
  name: 'access key revoke',
  summary: 'revoke an API key and close its sessions',
  operands: [{ name: 'ID', format: 'keyId' }],
  flags: clientFlags,
  notes: ['ID is shown by "access key list". Leases acquired with the key remain until they expire or are revoked.'],
  async run({ settings, operands: [id], io }) {
    const response = await connect(settings, io).request<Body<'Key'>>({
      method: 'DELETE',
      path: `/v1/access/keys/${id}`,
    })
    io.out(settings.json ? jsonLine(response) : `revoked key ${id} of ${response.body.principal}\n`)
  },
})

export const keyCommands = [init, create, list, revoke]

/**
 * Generates or reads a key and registers its hash. The key is saved before the request is sent, and is kept if the
 * outcome is unknown.
 */
async function registerKey(
  { out, from, json }: { readonly from?: string | undefined; readonly out: string | undefined; readonly json: boolean },
  io: Io,
  successPrefix: string,
  register: (hash: string) => Promise<ApiResponse<Body<'Key'>>>,
): Promise<void> {
  const key = readCredential(from, {}) ?? newKey()
  if (isToken(key)) throw new CliError(EXIT.usage, `${from}: contains a JWT, not an API key`)
  const path = from ?? out
  const hash = hashKey(key)
  if (out !== undefined) saveKey(out, key)
  const show = (fields: object) => {
    if (json) io.out(`${JSON.stringify({ ...fields, ...(path === undefined ? { key } : { file: path }) })}\n`)
    else if (path === undefined) io.out(`${key}\n`)
  }
  const location = path === undefined ? 'is shown only once' : `is in ${path}`
  try {
    const { body } = await register(hash)
    show(body)
    const expiry = body.expiresAt ? `, and expires at ${body.expiresAt}` : ''
    if (!json) io.err(`${successPrefix}the key of ${body.principal} ${location}${expiry}\n`)
  } catch (error) {
    if (error instanceof CliError && !isInDoubt(error)) {
      if (out !== undefined) rmSync(out)
      throw error
    }
    show({ id: keyIdOf(hash) })
    const help = `The key ${location}: run "leasehold access whoami" with it to check whether it was registered`
    throw new CliError(EXIT.unavailable, `${(error as Error).message}. ${help}`)
  }
}

function saveKey(path: string, key: string): void {
  try {
    writeFileSync(path, `${key}\n`, { flag: 'wx', mode: 0o600, flush: true })
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    throw new CliError(
      EXIT.rejected,
      code === 'EEXIST' ? `${path}: already exists and may contain a key; choose another file for --out` : message,
    )
  }
}
