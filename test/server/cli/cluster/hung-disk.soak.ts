import t from '#tap'
import { straceMissing } from '../../../system/chaos/strace.js'
import { hangDisks } from '../support/hung-disk.js'

/** The promised two seconds, plus slack for strace. */
const WITHIN_MS = 3_000

t.test('a leader or follower with a hung disk responds in time', { skip: straceMissing() ?? false }, async (t) => {
  const tookMs = await hangDisks(t)
  t.ok(tookMs < WITHIN_MS, `${tookMs} ms`)
})
