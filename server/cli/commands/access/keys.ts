/** `leasehold access init` and `access key ...`. Keys are made here, and the cluster is sent their hash: a lost answer must never lose a key. */
import { rmSync, writeFileSync } from 'node:fs'
import { isToken, keyIdOf } from '@leasehold/protocol'
import { hashOf, newKey } from '../../../access/keys.js'
import { readCredential } from '../../api/credential.js'
import { type Answer, inDoubt } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { CliError, command, EXIT, type Io } from '../../framework/command.js'
import { answerLine, table } from '../../io/output.js'

interface KeyBody {
  readonly id: string
  readonly principal: string
  readonly createdBy: string
  readonly createdAt: string
}

const out = {
  type: 'string',
  format: 'path',
  value: 'FILE',
  help: 'write the key to this new file, which you alone can read (default: print it)',
} as const

const init = command({
  name: 'access init',
  summary: 'switch access on, and make the key of admin',
  operands: [],
  flags: { out, ...clientFlags },
  notes: ['From then on nobody comes in without a key, a token or a certificate. It cannot be switched off again.'],
  run({ settings, io }) {
    // It needs no credential, and the file that is named for one may be the one that it is about to write.
    const http = connect({ ...settings, 'credential-file': undefined }, { ...io, env: {} })
    return make(settings, io, 'access is on: ', (hash) =>
      http.ask<KeyBody>({ method: 'POST', path: '/v1/access/init', body: { hash } }).catch((error: CliError) => {
        if (!/^access is on|lacks access manage/.test(error.message)) throw error
        throw new CliError(EXIT.refused, 'access is on already; "access key create" makes more keys', error.body)
      }),
    )
  },
})

const create = command({
  name: 'access key create',
  summary: 'make a key for a principal',
  operands: [{ name: 'PRINCIPAL', format: 'name' }],
  flags: {
    role: {
      type: 'string',
      many: true,
      format: 'name',
      value: 'ROLE',
      help: 'also give the principal this role; may be repeated',
    },
    out,
    from: {
      type: 'string',
      format: 'path',
      value: 'FILE',
      help: 'take the key in this file, of 32 or more random characters, and make none',
    },
    ...clientFlags,
  },
  faults: ({ out, from }) => (out !== undefined && from !== undefined ? ['--out and --from do not go together'] : []),
  notes: ['The key is shown this once. All keys of a principal are good side by side, and may do the same.'],
  run({ settings, operands: [principal], io }) {
    const http = connect(settings, io)
    return make(settings, io, '', (hash) =>
      http.ask<KeyBody>({ method: 'POST', path: '/v1/access/keys', body: { principal, roles: settings.role, hash } }),
    )
  },
})

const list = command({
  name: 'access key list',
  summary: 'list whose keys there are',
  operands: [{ name: 'PRINCIPAL', format: 'name', optional: true }],
  flags: clientFlags,
  async run({ settings, operands: [principal = ''], io }) {
    const path = `/v1/access/keys${principal === '' ? '' : `?${new URLSearchParams({ principal })}`}`
    const answer = await connect(settings, io).ask<{ keys: KeyBody[] }>({ method: 'GET', path })
    const rows = answer.body.keys.map((key) => [key.id, key.principal, key.createdAt, key.createdBy])
    await io.out(settings.json ? answerLine(answer) : table(['ID', 'PRINCIPAL', 'MADE', 'BY'], rows, io.color))
    return EXIT.done
  },
})

const revoke = command({
  name: 'access key revoke',
  summary: 'take a key away, and end its sessions',
  operands: [{ name: 'ID', format: 'keyId' }],
  flags: clientFlags,
  notes: ['Leases that were taken with it stay until they run out, or are revoked.'],
  async run({ settings, operands: [id], io }) {
    const answer = await connect(settings, io).ask<KeyBody>({ method: 'DELETE', path: `/v1/access/keys/${id}` })
    io.out(settings.json ? answerLine(answer) : `revoked key ${id} of ${answer.body.principal}\n`)
    return EXIT.done
  },
})

export const keyCommands = [init, create, list, revoke]

/** The key is on disk before the cluster hears of it, and is kept where nobody knows whether it did. */
async function make(
  { out, from, json }: { readonly from?: string | undefined; readonly out: string | undefined; readonly json: boolean },
  io: Io,
  news: string,
  ask: (hash: string) => Promise<Answer<KeyBody>>,
): Promise<number> {
  const key = readCredential(from, {}) ?? newKey()
  if (isToken(key)) throw new CliError(EXIT.usage, `${from}: holds a token, and no key`)
  const path = from ?? out
  const hash = hashOf(key)
  if (out !== undefined) save(out, key)
  const show = (about: object) => {
    if (json) io.out(`${JSON.stringify({ ...about, ...(path === undefined ? { key } : { file: path }) })}\n`)
    else if (path === undefined) io.out(`${key}\n`)
  }
  const where = path === undefined ? 'is shown this once' : `is in ${path}`
  try {
    const { body } = await ask(hash)
    show(body)
    if (!json) io.err(`${news}the key of ${body.principal} ${where}\n`)
    return EXIT.done
  } catch (error) {
    if (error instanceof CliError && !inDoubt(error)) {
      if (out !== undefined) rmSync(out)
      throw error
    }
    show({ id: keyIdOf(hash) })
    const help = `The key ${where}: "leasehold access whoami" with it tells whether it is good`
    throw new CliError(EXIT.unavailable, `${(error as Error).message}. ${help}`)
  }
}

function save(path: string, key: string): void {
  try {
    writeFileSync(path, `${key}\n`, { flag: 'wx', mode: 0o600, flush: true })
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    throw new CliError(EXIT.refused, code === 'EEXIST' ? `${path}: is there already, and may hold a key` : message)
  }
}
