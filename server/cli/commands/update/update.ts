/** What `quota update` and `pool update` share: a read, and a write that is conditional on the version that was read. */
import { ProtocolError, type SettingChange, settingChangeText } from '@leasehold/protocol'
import { type HttpClient, idempotent } from '../../api/http-client.js'
import { problemError } from '../../api/problem.js'
import { getWithRetries } from '../../api/retry.js'
import { clientFlags } from '../../flags/client.js'
import { conditionHeaders } from '../../flags/if-version.js'
import { type Call, type CliError, type Flags, type Settings, UsageError } from '../../framework/command.js'
import { printable } from '../../io/output.js'
import type { Kind } from '../apply/kind.js'

/** Each conflict means that another write succeeded, so this many concurrent updates all succeed. */
const ATTEMPTS_MAX = 10

export const updateFlags = {
  'dry-run': { type: 'boolean', help: 'print the difference, and change nothing' },
  'if-version': { type: 'integer', min: 1, help: 'apply only to this version, such as the one that --dry-run printed' },
  ...clientFlags,
  json: { type: 'boolean', help: 'print name, version, dryRun and changes as JSON' },
} as const

type WithoutDefaults<F extends Flags> = {
  readonly [Name in keyof F]: Omit<F[Name], 'default'> & Pick<F[Name], 'type' | 'help'>
}

/** The flags of `set` for an update, in which an omitted flag keeps the stored value. */
export function withoutDefaults<F extends Flags>(flags: F): WithoutDefaults<F> {
  const entries = Object.entries(flags).map(([name, { default: _default, help, ...flag }]) => {
    return [
      name,
      {
        ...flag,
        help: help.replace(/ \((default:|required) .*\)$/, '').replace('with --per-key', 'for a per-key quota'),
      },
    ]
  })
  return Object.fromEntries(entries)
}

export function requireChange(flags: Flags, given: ReadonlySet<string>): void {
  const names = Object.keys(flags)
  if (!names.some((name) => given.has(name))) throw new UsageError([`name a setting to change, such as --${names[0]}`])
}

export const changeLines = (changes: readonly SettingChange[]): string =>
  changes.map((change) => `    ${printable(settingChangeText(change))}\n`).join('')

interface Update<Spec> {
  readonly kind: Kind<Spec>
  changesOf(before: Spec, after: Spec): readonly SettingChange[]
  /** Called for each attempt. Throws ProtocolError if the result is invalid. */
  apply(stored: Spec): Promise<Spec>
}

/** Makes the update, unless it is a dry run or changes nothing, and prints the difference. */
export async function runUpdate<Spec>(
  http: HttpClient,
  { kind, changesOf, apply }: Update<Spec>,
  { settings, operands: [name = ''], io }: Call<Settings<typeof updateFlags>>,
): Promise<{ readonly before: Spec; readonly after: Spec }> {
  const { 'dry-run': dryRun, 'if-version': expected } = settings
  const path = kind.path(name)
  for (let attempt = 1; ; attempt++) {
    const { body: stored } = await getWithRetries<{ version: number }>(http, { path }, io.signal)
    let { version } = stored
    if (expected !== undefined && version !== expected) {
      const detail = `${name} has version ${version}, but the change expected version ${expected}`
      throw problemError({ code: 'VERSION_CHANGED', detail })
    }
    const before = kind.specOf(stored)
    const after = await apply(before).catch((error: unknown) => {
      if (!(error instanceof ProtocolError)) throw error
      throw problemError({ code: error.code, detail: `cannot update ${name}: ${error.message}` })
    })
    const changes = changesOf(before, after)
    if (changes.length > 0 && !dryRun) {
      const body = kind.bodyOf(after, before)
      const write = idempotent({ method: 'PUT', path, headers: conditionHeaders(version), body })
      try {
        version = (await http.request<typeof stored>(write)).body.version
      } catch (error) {
        const isConflict = (error as CliError).body?.code === 'VERSION_CHANGED'
        if (isConflict && expected === undefined && attempt < ATTEMPTS_MAX) continue
        throw error
      }
    }
    const outcome = dryRun ? `dry run; still at version ${version}` : `updated to version ${version}`
    if (settings.json) io.out(`${JSON.stringify({ name, version, dryRun, changes })}\n`)
    else io.out(changes.length === 0 ? 'no changes\n' : `~ ${kind.noun} ${name}\n${changeLines(changes)}${outcome}\n`)
    return { before, after }
  }
}
