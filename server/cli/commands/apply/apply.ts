/**
 * `leasehold apply`: reads the files, plans every change against the cluster's current state, and only then writes.
 * Roles change last, so the permissions that the plan was checked against hold for the quotas and pools.
 */
import { addAbortSignal } from 'node:stream'
import { type QuotaSpec, withoutSecrets } from '@leasehold/protocol'
import type { HttpClient } from '../../api/http-client.js'
import { CliError, EXIT, type Io } from '../../framework/command.js'
import { printable } from '../../io/output.js'
import { Problems, parseYaml, readYamlFile, YAML_BYTES_MAX, type YamlNode } from '../../io/yaml-file.js'
import { actionOf, type Batch, type Change } from './changes.js'
import { readAll, readCaller, readFormat } from './cluster-state.js'
import { type Definitions, readDefinitions } from './definitions.js'
import { execute, type Outcome } from './execute.js'
import { mapsAsObjects } from './kind.js'
import { planPools } from './plan-pools.js'
import { planQuotas } from './plan-quotas.js'
import { planRoles } from './plan-roles.js'
import { QUOTAS } from './quota-kind.js'
import { diffText, fieldChanges } from './render.js'

const PROGRESS_EVERY_MS = 2_000
const STDIN = '<stdin>'

interface Options {
  readonly 'dry-run': boolean
  readonly check: boolean
  readonly prune: readonly string[]
  readonly json: boolean
}

/** Returns the exit code. */
export async function applyFiles(
  http: HttpClient,
  files: readonly string[],
  options: Options,
  io: Io,
): Promise<number> {
  const problems = new Problems()
  const definitions = await readFiles(files, options.prune.length > 0, problems, io)
  const batches =
    definitions === null
      ? []
      : await plan(http, definitions, options.prune, problems).catch((error) => {
          // The problems of the files are worth reporting even without a cluster.
          if (!(error instanceof CliError) || problems.count === 0) throw error
          io.err(`leasehold: not checked against the cluster: ${error.message}\n`)
          return []
        })
  if (problems.count > 0) {
    const lines = problems.lines().map(withoutSecrets)
    if (options.json) await io.out(`${JSON.stringify({ problems: lines })}\n`)
    for (const line of lines) io.err(`${printable(line)}\n`)
    throw new CliError(
      EXIT.usage,
      `${lines.length} ${lines.length === 1 ? 'problem' : 'problems'}; nothing was changed`,
    )
  }
  if (!options['dry-run'] && !options.check) return write(http, batches, options.json, io)
  const changes = batches.flat()
  await io.out(
    options.json
      ? jsonText(changes, () => 'planned')
      : changes.map(diffText).join('') + summary(changes, (action) => `to ${action}`),
  )
  return options.check && changes.length > 0 ? EXIT.rejected : EXIT.ok
}

/** Returns null if a file could not be read at all, because what the others refer to is then unknown. */
async function readFiles(
  files: readonly string[],
  prunes: boolean,
  problems: Problems,
  io: Io,
): Promise<Definitions | null> {
  let documents: readonly YamlNode[] = []
  let isComplete = true
  for (const path of files) {
    const known = problems.count
    const read = path === '-' ? parseYaml(await readStdin(io.signal), STDIN, problems) : readYamlFile(path, problems)
    documents = documents.concat(read)
    if (read.length > 0) continue
    const file = path === '-' ? STDIN : path
    // A failed command leaves an empty pipe or file, and everything that it should have defined would be pruned.
    if (problems.count > known) isComplete = false
    else if (prunes)
      problems.add(
        { file },
        'is empty, so --prune is refused; to delete every quota under the prefix, write "quotas: {}"',
      )
    else io.err(`leasehold: ${file} is empty\n`)
  }
  const definitions = readDefinitions(documents, problems)
  for (const [kind, section] of Object.entries(prunes ? definitions : {}))
    if (section === null && documents.some((document) => document.kind === 'map' && document.entries.has(kind)))
      io.err(`leasehold: "${kind}:" is blank, so no ${kind} are pruned; to prune them all, write "${kind}: {}"\n`)
  return isComplete ? definitions : null
}

async function readStdin(signal: AbortSignal): Promise<Uint8Array> {
  const chunks: Buffer[] = []
  let bytes = 0
  try {
    for await (const chunk of addAbortSignal(signal, process.stdin) as AsyncIterable<Buffer>) {
      chunks.push(chunk)
      bytes += chunk.length
      if (bytes > YAML_BYTES_MAX) break
    }
  } catch (error) {
    throw new CliError(EXIT.usage, `cannot read standard input: ${(error as Error).message}`)
  }
  return Buffer.concat(chunks)
}

async function plan(
  http: HttpClient,
  { quotas, pools, roles }: Definitions,
  prune: readonly string[],
  problems: Problems,
): Promise<Batch[]> {
  const caller = await readCaller(http)
  const context = { caller, format: await readFormat(http, caller), prune, problems }
  const readQuotas = () => readAll<QuotaSpec, { outstanding: number }>(http, QUOTAS, caller)
  return [
    ...(quotas === null ? [] : planQuotas(quotas, await readQuotas(), context)),
    ...(pools === null ? [] : await planPools(http, pools, context)),
    ...(roles === null ? [] : await planRoles(http, roles, context)),
  ]
}

async function write(http: HttpClient, batches: readonly Batch[], json: boolean, io: Io): Promise<number> {
  const changes = batches.flat()
  const outcomes = new Map<Change, Outcome>()
  const subject = ({ kind, name }: Change) => `${kind.noun} ${name}`
  const progress = setInterval(
    () => io.err(`leasehold: ${outcomes.size} of ${changes.length} changes done\n`),
    PROGRESS_EVERY_MS,
  )
  let exitCode: number = EXIT.ok
  await execute(http, batches, (change, outcome) => {
    outcomes.set(change, outcome)
    if (outcome.status !== 'applied') {
      exitCode ||= outcome.error.exitCode
      io.err(`leasehold: cannot ${actionOf(change)} ${subject(change)}: ${outcome.error.message}\n`)
    } else if (!json) io.out(`${actionOf(change)}d ${subject(change)}\n`)
  }).finally(() => clearInterval(progress))

  const statusOf = (change: Change) => outcomes.get(change)?.status ?? 'skipped'
  const missing = changes.filter((change) => statusOf(change) !== 'applied')
  const lines = missing.map(
    (change) => `${statusOf(change) === 'unknown' ? 'maybe' : 'not'} ${actionOf(change)}d: ${subject(change)}\n`,
  )
  await io.out(json ? jsonText(changes, statusOf) : lines.join('') || summary(changes, (action) => `${action}d`))
  if (missing.length === 0) return EXIT.ok
  throw new CliError(
    exitCode,
    `applied ${changes.length - missing.length} of ${changes.length} changes; run it again to apply the rest`,
  )
}

/** Such as `2 created, 1 deleted`. */
function summary(changes: readonly Change[], word: (action: string) => string): string {
  const counts = ['create', 'update', 'delete'].flatMap((action) => {
    const count = changes.filter((change) => actionOf(change) === action).length
    return count === 0 ? [] : [`${count} ${word(action)}`]
  })
  return `${counts.join(', ') || 'no changes'}\n`
}

function jsonText(changes: readonly Change[], statusOf: (change: Change) => string): string {
  const rows = changes.map((change) => {
    const { kind, name } = change
    return { action: actionOf(change), kind: kind.noun, name, status: statusOf(change), fields: fieldChanges(change) }
  })
  return `${JSON.stringify({ changes: rows }, mapsAsObjects)}\n`
}
