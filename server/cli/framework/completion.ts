/** Computes shell completion candidates from the command table, and from names fetched from the server. */

import { credentialReader } from '../api/credential.js'
import { HttpClient } from '../api/http-client.js'
import { commands } from '../commands/index.js'
import { poolPath } from '../commands/pool/format.js'
import { quotaPath } from '../commands/quota/format.js'
import { clientFlags, DEFAULT_URL } from '../flags/client.js'
import type { Command, Flag, Io, Operand } from './command.js'
import { findCommand, nextWords } from './find-command.js'
import { parseUrls } from './value-parsers.js'

/** Short, because the user is waiting at the prompt. */
const TIMEOUT_MS = 1_000
const NAMES_MAX = 200

/** A word and its description, or one of the directives `:files` and `:programs`. */
type Candidate = readonly [word: string, about: string]
/** Directives that leave the completion to the shell. */
const FILES: readonly Candidate[] = [[':files', '']]
const PROGRAMS: readonly Candidate[] = [[':programs', '']]

/** Prints the candidates for the last word, one per line, as `word<TAB>description`. */
export async function printCandidates(words: readonly string[], io: Io): Promise<void> {
  for (const [word, description] of await candidates(words, io)) io.out(`${word}\t${description}\n`)
}

async function candidates(words: readonly string[], io: Io): Promise<readonly Candidate[]> {
  const typed = words.at(-1) ?? ''
  const before = words.slice(0, -1)
  const [head = '', flag] = /^(--[^=]+)=/.exec(typed) ?? []
  const all = await (flag === undefined
    ? completeWord(before, typed, io)
    : completeValue(findFlag(before, flag), before, io))
  return all
    .map(([word, description]): Candidate => [head + word, description])
    .filter(([word]) => word.startsWith(':') || word.startsWith(typed))
}

async function completeWord(before: readonly string[], typed: string, io: Io): Promise<readonly Candidate[]> {
  const found = findCommand(before)
  if (before.includes('--')) return found?.command.takesCommand ? (before.at(-1) === '--' ? PROGRAMS : FILES) : []
  const flag = findFlag(before, before.at(-1) ?? '')
  if (flag !== undefined && flag.type !== 'boolean') return completeValue(flag, before, io)
  if (typed.startsWith('-')) {
    return Object.entries(found?.command.flags ?? clientFlags).map(([name, { help }]) => [`--${name}`, help])
  }
  const named = before.filter((word) => !word.startsWith('-'))
  const longer = completeCommand(named)
  if (found === null) return named[0] === 'help' ? completeCommand(named.slice(1)) : longer
  const given = operandsIn(found.rest, found.command)
  const operand = found.command.operands[given.length] ?? found.command.operands.find(({ many }) => many)
  return operand === undefined
    ? longer
    : [...longer, ...(await completeOperand(operand, found.command, given, before, io))]
}

/** The words that can follow `named` in a command name. */
function completeCommand(named: readonly string[]): readonly Candidate[] {
  const words =
    named.length > 0 ? nextWords(named.join(' ')) : [...new Set(commands.map(({ name }) => name.split(' ')[0]!))]
  const all = words.map((word): Candidate => {
    const fullName = [...named, word].join(' ')
    return [
      word,
      commands.find(({ name }) => name === fullName)?.summary ?? `${word} ${nextWords(fullName).join(' | ')}`,
    ]
  })
  return named.length > 0 ? all : [...all, ['help', 'show the flags of a command']]
}

function findFlag(before: readonly string[], word: string): Flag | undefined {
  const flags: Readonly<Record<string, Flag>> = findCommand(before)?.command.flags ?? clientFlags
  return word.startsWith('--') && Object.hasOwn(flags, word.slice(2)) ? flags[word.slice(2)] : undefined
}

/** The operands that have been typed so far. */
function operandsIn(rest: readonly string[], { flags }: Command): readonly string[] {
  const isValue = (at: number) => {
    const flag = flags[rest[at - 1]?.replace(/^--/, '') ?? '']
    return rest[at - 1]?.startsWith('--') === true && flag !== undefined && flag.type !== 'boolean'
  }
  return rest.filter((word, at) => !word.startsWith('-') && !isValue(at))
}

async function completeValue(flag: Flag | undefined, before: readonly string[], io: Io): Promise<readonly Candidate[]> {
  if (flag?.choices !== undefined) return flag.choices.map((choice) => [choice, ''])
  if (flag?.format === 'path' || flag?.format === 'directory') return FILES
  if (flag?.format === 'timeZone') return ['UTC', ...Intl.supportedValuesOf('timeZone')].map((zone) => [zone, ''])
  if (flag?.value === 'PLAN') return fetchPlans(before, io)
  if (flag?.value === 'ROLE') return fetchNames('/v1/access/roles', 'roles', before, io)
  return flag?.value === 'QUOTA' ? fetchNames('/v1/quotas', 'quotas', before, io) : []
}

async function completeOperand(
  { name: operand, format, choices }: Operand,
  { name }: Command,
  [first = '']: readonly string[],
  before: readonly string[],
  io: Io,
): Promise<readonly Candidate[]> {
  if (choices !== undefined) return choices.map((choice) => [choice, ''])
  if (format === 'path') return FILES
  if (format === 'peer') return fetchNames('/v1/cluster', 'members', before, io)
  if (format === 'keyId') return fetchNames('/v1/access/keys', 'keys', before, io)
  if (operand === 'ROLE') return fetchNames('/v1/access/roles', 'roles', before, io)
  if (format !== 'name' || operand === 'PRINCIPAL') return []
  if (operand === 'WORKER') return fetchNames(poolPath(first, 'workers'), 'workers', before, io)
  if (name.startsWith('jobs ')) return fetchNames('/v1/jobs', 'jobs', before, io)
  const plural = ['quotas', 'pools'].find((noun) => name.startsWith(`${noun.slice(0, -1)} `)) ?? 'leases'
  return fetchNames(`/v1/${plural}`, plural, before, io)
}

/** The plans of the quota that the command's first operand names. */
async function fetchPlans(before: readonly string[], io: Io): Promise<readonly Candidate[]> {
  const found = findCommand(before)
  const [quota] = found === null ? [] : operandsIn(found.rest, found.command)
  return quota === undefined ? [] : fetchNames(quotaPath(quota), 'plans', before, io)
}

/** Fetches names from the server. Returns none on any failure, including a timeout. */
async function fetchNames(
  path: string,
  field: string,
  before: readonly string[],
  io: Io,
): Promise<readonly Candidate[]> {
  const urlArgument = before[before.indexOf('--url') + 1]
  const url = (before.includes('--url') ? urlArgument : io.env.LEASEHOLD_URL) || DEFAULT_URL
  try {
    const credential = credentialReader(io.env.LEASEHOLD_CREDENTIAL_FILE, io.env)
    const options = { clientName: 'completion', credential, timeoutMs: TIMEOUT_MS, signal: io.signal }
    const { LEASEHOLD_CA: ca, LEASEHOLD_CERT: cert, LEASEHOLD_CERT_KEY: key } = io.env
    const tls = { ca, cert, key, servername: io.env.LEASEHOLD_TLS_SERVER_NAME || undefined }
    const http = new HttpClient({ ...options, tls, urls: parseUrls(url) })
    const query = path === `/v1/${field}` ? `?limit=${NAMES_MAX}` : ''
    const { body } = await http.request<Record<string, unknown>>({ method: 'GET', path: `${path}${query}` })
    if (field === 'plans') return Object.keys(body.plans ?? {}).map((plan) => [plan, ''])
    const rows = body[field] as readonly Partial<Record<string, string>>[]
    return rows.map(({ name, id, holder, role, zone, principal, status }) => [
      name ?? id ?? '',
      holder ?? role ?? zone ?? principal ?? status ?? '',
    ])
  } catch {
    return []
  }
}
