/**
 * Reads the API key or JWT that a command authenticates with. It comes from a file or the environment, never from a
 * flag, because other users can see command lines.
 */
import { readFileSync, statSync } from 'node:fs'
import { credentialIn, ProtocolError, secretlessPath } from '@leasehold/protocol'
import { CliError, EXIT } from '../framework/command.js'
import type { Env } from '../framework/environment.js'

/** The file takes precedence over LEASEHOLD_CREDENTIAL. Returns undefined if neither is set. Throws CliError. */
export function readCredential(path: string | undefined, env: Env): string | undefined {
  try {
    if (path) return credentialIn(readFileSync(path, 'latin1'), path)
    return env.LEASEHOLD_CREDENTIAL ? credentialIn(env.LEASEHOLD_CREDENTIAL, 'LEASEHOLD_CREDENTIAL') : undefined
  } catch (error) {
    if (error instanceof ProtocolError) throw new CliError(EXIT.usage, error.message)
    const { code } = error as NodeJS.ErrnoException
    throw new CliError(EXIT.usage, `${secretlessPath(path!)}: cannot read the credential (${code})`)
  }
}

/**
 * Like `readCredential`, but returns a getter that rereads the file, so that a long command picks up a rotated
 * credential. It keeps the last good value if the file is unreadable or is a pipe, which can be read only once.
 */
export function credentialReader(path: string | undefined, env: Env): (() => string) | undefined {
  let last = readCredential(path, env)
  if (last === undefined) return undefined
  return () => {
    try {
      if (path && statSync(path).isFile()) last = readCredential(path, env)
    } catch {
      // The file is being rewritten.
    }
    return last!
  }
}
