/** What a client shows in its greeting. A file is read again for each connection; what was good before stays in use. Never repeats a secret. */
import { readFileSync } from 'node:fs'
import { credentialIn, secretlessPath } from '@leasehold/protocol'
import { checked, LeaseholdError } from '../errors.js'

/** Throws INVALID_ARGUMENT, which names the file. What it returns never throws. */
export function credentialFrom(path: string, warn: (detail: string) => void): () => string {
  let credential = read(path)
  let warned = ''
  return () => {
    try {
      credential = read(path)
      warned = ''
    } catch (error) {
      const { message } = error as Error
      if (message !== warned) warn(`${message}; what was read before stays in use`)
      warned = message
    }
    return credential
  }
}

function read(path: string): string {
  let text: string
  try {
    text = readFileSync(path, 'latin1')
  } catch (error) {
    const detail = `credentialFile ${secretlessPath(path)}: cannot be read (${(error as NodeJS.ErrnoException).code})`
    throw new LeaseholdError('INVALID_ARGUMENT', detail, { executed: 'no' })
  }
  return checked(() => credentialIn(text, `credentialFile ${path}`))
}
