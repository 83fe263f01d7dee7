/** What a client shows in its greeting. A file is read again for each connection; what was good before stays in use. Never repeats a secret. */
import { readFileSync } from 'node:fs'
import { credentialIn, type ErrorCode, secretlessPath } from '@leasehold/protocol/core'
import { checked, invalidArgument } from '../errors.js'
import type { Clocks } from '../time/clocks.js'

/** Throws INVALID_ARGUMENT, which names the file. What it returns never throws. */
export function credentialFileReader(path: string, warn: (detail: string) => void): () => string {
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
    throw invalidArgument(
      `credentialFile ${secretlessPath(path)}: cannot be read (${(error as NodeJS.ErrnoException).code})`,
    )
  }
  return checked(() => credentialIn(text, `credentialFile ${path}`))
}

const RETRY_WINDOW_MS = 60_000

/**
 * Whether a credential that is refused may be good again soon. A token is often renewed a moment after its end, and that must not end leaders and
 * watches for good. Who was never let in, or shows what cannot change, is told at once that no waiting helps.
 */
export class AuthRetryWindow {
  readonly #clocks: Clocks
  readonly #reloadable: boolean
  /** Null: the last greeting was a welcome. */
  #untilMs: number | null = Number.NEGATIVE_INFINITY

  constructor(clocks: Clocks, reloadable: boolean) {
    this.#clocks = clocks
    this.#reloadable = reloadable
  }

  accepted(): void {
    this.#untilMs = null
  }

  /** A greeting was refused. */
  isRetryable(code: ErrorCode): boolean {
    if (code !== 'UNAUTHENTICATED' || !this.#reloadable) return false
    const nowMs = this.#clocks.monotonicMs()
    this.#untilMs ??= nowMs + RETRY_WINDOW_MS
    return nowMs < this.#untilMs
  }
}
