/** Runs each group of decoders in a child process with a 128 MB heap, so that excessive allocation ends the child. */
import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { Test } from 'tap'
import { SEED } from '../../support/seed.js'
import { GROUPS } from './targets.js'

const CHILD = fileURLToPath(new URL('./child.js', import.meta.url))
/** Only for a decoder that never returns. */
const TIMEOUT_MS = 120_000

/** `rounds`: mutated inputs for each decoder. `bytesMax`: caps the size of the extreme ones. */
export function fuzzDecoders(t: Test, rounds: number, bytesMax: number): void {
  for (const group of GROUPS) {
    t.test(`${group}: every decoder accepts or rejects any input within a 128 MB heap`, async (t) => {
      const args = ['--max-old-space-size=128', CHILD, group, String(SEED), String(rounds), String(bytesMax)]
      const { status, stdout, stderr } = spawnSync(process.execPath, args, {
        encoding: 'utf8',
        timeout: TIMEOUT_MS,
        env: {},
      })
      t.equal(status, 0, `fuzzed: ${stdout.trim().replaceAll('\n', ', ')}`, { stderr, again: `node ${args.join(' ')}` })
    })
  }
}
