/** Reads the files in `deploy/`, with their example addresses and paths replaced by a test's own. */
import { readFileSync } from 'node:fs'
import { waitFor } from '../support/until.js'

/** Throws if an example host is left, so that no test can connect to one. */
export function shippedFile(name: string, replacements: Readonly<Record<string, string>> = {}): string {
  let text = readFileSync(new URL(`../../../deploy/${name}`, import.meta.url), 'utf8')
  for (const [from, to] of Object.entries(replacements)) text = text.replaceAll(from, to)
  const left = /192\.0\.2\.\d|n\d\.example\.com|0\.0\.0\.0/.exec(text)
  if (left !== null) throw new Error(`${name}: ${left[0]} was not replaced`)
  return text
}

/** Polls until the condition holds; a rejection counts as false. Throws after HANG_MS. */
export async function eventually(holds: () => Promise<boolean>): Promise<void> {
  await waitFor(String(holds), () => holds().catch(() => false))
}
