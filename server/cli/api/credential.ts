/** The key or the token with which a command asks: out of a file or the environment, never out of a flag, which other users could see. */
import { readFileSync, statSync } from 'node:fs'
import { credentialIn, ProtocolError, secretlessPath } from '@leasehold/protocol'
import { CliError, EXIT } from '../framework/command.js'
import type { Env } from '../framework/environment.js'

/** The file goes first. Undefined where there is neither. Throws CliError. */
export function readCredential(path: string | undefined, env: Env): string | undefined {
  try {
    if (path) return credentialIn(readFileSync(path, 'latin1'), path)
    return env.LEASEHOLD_CREDENTIAL ? credentialIn(env.LEASEHOLD_CREDENTIAL, 'LEASEHOLD_CREDENTIAL') : undefined
  } catch (error) {
    if (error instanceof ProtocolError) throw new CliError(EXIT.usage, error.message)
    const { code } = error as NodeJS.ErrnoException
    throw new CliError(EXIT.usage, `${secretlessPath(path!)}: the credential cannot be read (${code})`)
  }
}

/** The same for a command that goes on while the file is replaced. What was good stays: a pipe, for one, is read only once. */
export function followCredential(path: string | undefined, env: Env): (() => string) | undefined {
  let last = readCredential(path, env)
  if (last === undefined) return undefined
  return () => {
    try {
      if (path && statSync(path).isFile()) last = readCredential(path, env)
    } catch {
      // It is being written.
    }
    return last!
  }
}
