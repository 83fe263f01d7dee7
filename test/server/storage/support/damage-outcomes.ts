/** Checks that damage to any file, before or after a compaction, is either harmless or consistently reported. */
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from '#tap'
import { copyDirectory, cuts, type Damage, damagedCopy, describeDamage, everyByte, filesOf, flips } from './damage.js'
import { checkDirectory, compact, type Written, writePristine } from './pristine.js'

const PLAIN_FILES = /^(side|identity)$|CURRENT$/
const TIMEOUT = { timeout: 600_000 }

/** Opens each damaged copy twice, writing to it if it opens. Returns the violations and a count of each outcome. */
async function tryDamages(copy: string, pristine: string, written: Written, damages: readonly Damage[]) {
  const wrong: string[] = []
  const verdicts: Record<string, number> = {}
  for (const damage of damages) {
    damagedCopy(pristine, copy, damage)
    const first = await checkDirectory(copy, written)
    const second = await checkDirectory(copy, first.left)
    verdicts[first.verdict] = (verdicts[first.verdict] ?? 0) + 1
    if (first.wrong !== null) wrong.push(`${describeDamage(damage)}: ${first.wrong}`)
    if (second.verdict !== first.verdict) {
      wrong.push(`${describeDamage(damage)}: ${first.verdict}, then ${second.verdict} (${second.wrong})`)
    }
  }
  return { wrong, verdicts }
}

/** Generates over a thousand corruptions from `seed`, and tests every `nth`. */
export async function testDamages(seed: number, nth: number): Promise<void> {
  const root = mkdtempSync(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'leasehold-damage-'))
  t.setTimeout(TIMEOUT.timeout)
  process.once('exit', () => rmSync(root, { recursive: true, force: true }))
  const [mixed, compacted, small] = [join(root, 'mixed'), join(root, 'compacted'), join(root, 'small')]
  const written = await writePristine(mixed, seed)
  copyDirectory(mixed, compacted)
  await compact(compacted)
  const writtenSmall = await writePristine(small, seed, { rounds: 2, flushes: 1 })
  t.test('the pristine directories have the expected files and size', async (t) => {
    const names = filesOf(mixed).map(({ file }) => file)
    for (const pattern of [/\.ldb$/, /\.log$/, /MANIFEST/, /CURRENT$/, /^identity$/, /^side$/]) {
      t.ok(
        names.some((name) => pattern.test(name)),
        `${pattern} is there`,
      )
    }
    for (const path of [mixed, compacted]) {
      const bytes = filesOf(path).reduce((sum, file) => sum + file.bytes, 0)
      t.ok(bytes >= 524_288 && bytes <= 1_310_720, `${bytes} bytes`)
      const copy = join(root, 'undamaged')
      copyDirectory(path, copy)
      t.match(await checkDirectory(copy, written), { verdict: 'exact', wrong: null })
    }
  })
  const cases: [string, string, Written, readonly Damage[]][] = [
    ['a flipped byte anywhere', mixed, written, flips(mixed, 320, seed)],
    ['a flipped byte anywhere after a compaction', compacted, written, flips(compacted, 200, seed + 1)],
    ['a flipped byte of side, identity and CURRENT', small, writtenSmall, everyByte(small, PLAIN_FILES, seed)],
    ['any file truncated or deleted', mixed, written, cuts(mixed, seed)],
    ['any file truncated or deleted after a compaction', compacted, written, cuts(compacted, seed)],
  ]
  for (const [what, pristine, content, all] of cases) {
    t.test(`${what} is recovered from exactly, or rejected consistently`, TIMEOUT, async (t) => {
      const damages = all.filter((_, at) => at % nth === 0)
      const { wrong, verdicts } = await tryDamages(join(root, 'copy'), pristine, content, damages)
      t.same(wrong, [], `seed ${seed}`)
      t.ok(Object.keys(verdicts).some((verdict) => verdict !== 'exact'))
      t.comment(`${damages.length} damages: ${JSON.stringify(verdicts)}`)
    })
  }
}
