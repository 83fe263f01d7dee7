/** Reads tenant names, one per line, from a file or from standard input. */
import { buffer } from 'node:stream/consumers'
import { checkTenant, ProtocolError } from '@leasehold/protocol'
import { CliError, EXIT } from '../framework/command.js'
import { decodeText, readTextFile } from './text-file.js'

/** Returns the distinct tenants. Throws CliError, with the line number if a name is invalid. */
export async function readTenants(path: string): Promise<readonly string[]> {
  const file = path === '-' ? 'standard input' : path
  let text: string
  try {
    text = path === '-' ? decodeText(await buffer(process.stdin)) : readTextFile(path)
  } catch (error) {
    throw new CliError(EXIT.rejected, `${file}: ${(error as Error).message}`)
  }
  const tenants = new Set<string>()
  for (const [at, line] of text.split(/\r?\n/).entries()) {
    if (line === '') continue
    try {
      tenants.add(checkTenant(line, 'a tenant'))
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      throw new CliError(EXIT.rejected, `${file}, line ${at + 1}: ${error.message}`)
    }
  }
  if (tenants.size === 0) throw new CliError(EXIT.rejected, `${file}: contains no tenants`)
  return [...tenants]
}
