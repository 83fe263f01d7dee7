/** A load's units share frames as a busy client's do. */
import t from 'tap'
import { Turns } from '#bench/load/round-robin.js'

t.test('what begins in one turn of the loop has one sender, until a frame is full', async (t) => {
  const turns = new Turns(3)
  const next = (count: number) => new Set(Array.from({ length: count }, () => turns.next()))
  t.same([...next(32)], [1])
  t.same([...next(40)], [2, 0])
  await Promise.resolve()
  t.same([...next(5)], [1], 'the next turn is the next sender')
})
