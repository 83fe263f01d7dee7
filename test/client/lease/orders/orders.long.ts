/**
 * Every short order of the events that can end a lease, against each way to run work. After an intended change, run this
 * file with REWRITE=1, and review the difference in transcript.txt.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { seededDraw } from '../../../support/random.js'
import { SEED } from '../../../support/seed.js'
import { findViolations } from './invariants.js'
import { ordersOf, playAll } from './play.js'
import { transcriptOf } from './transcript.js'

const TRANSCRIPT = new URL('../../../../client/lease/orders/transcript.txt', import.meta.url)

t.test('all orders of up to two events keep the invariants, and match the transcript', async (t) => {
  const runs = await playAll([0, 1, 2].flatMap(ordersOf), SEED)
  t.same(findViolations(runs), [])
  const transcript = transcriptOf(runs)
  if (process.env.REWRITE === '1') writeFileSync(TRANSCRIPT, transcript)
  t.same(transcript.split('\n'), readFileSync(TRANSCRIPT, 'utf8').split('\n'))
})

t.test('a sample of the orders of three events keeps the invariants', async (t) => {
  const [orders, draw] = [ordersOf(3), seededDraw(SEED)]
  const sample = Array.from({ length: scaled(400, 20) }, () => orders[Math.floor(draw() * orders.length)]!)
  t.same(findViolations(await playAll(sample, SEED)), [])
})
