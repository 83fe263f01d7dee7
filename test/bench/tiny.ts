/** Runs a scenario end to end against real servers, at sizes and durations too small for its targets to apply. */

import { readdir } from 'node:fs/promises'
import type { Test } from 'tap'
import type { ScenarioReport } from '#bench/report/report.js'
import { runIsolated } from '#bench/system/isolate.js'
import { scratch } from '../support/process.js'

export const TINY = { seconds: 0.1, repeats: 1, shrink: 1_000, members: 1, baselineSamples: 10, profile: undefined }

export async function runTiny(t: Test, scenario: string, options: Partial<typeof TINY> = {}): Promise<ScenarioReport> {
  const parent = scratch(t)
  const report = await runIsolated({ scenario, options: { ...TINY, ...options }, parent })
  for (const skip of report.notes.filter((note) => /^skipped|was skipped/i.test(note))) t.pass(scenario, { skip })
  t.not(report.findings.length, 0, 'it has figures')
  for (const { name, value, target } of report.findings) {
    t.ok(Number.isFinite(value), `${name}: ${value}`)
    if (target !== undefined) t.ok(Number.isFinite(target.ratio), `${name}: ratio ${target.ratio}`)
  }
  t.strictSame(await readdir(parent), [], 'servers and their data are gone')
  return report
}

/** Asserts that the run measured a baseline and has at least one target. */
export function assertHasTargets(t: Test, { raw, findings }: ScenarioReport): void {
  t.ok(raw.syncedBatchMs > 0, 'a synced batch was measured')
  t.ok(raw.roundTripMs > 0, 'a round trip was measured')
  t.ok(
    findings.some(({ target }) => target !== undefined),
    'it has a target',
  )
}
