import { getEventListeners } from 'node:events'
import { onAbort } from '@leasehold/client/internals'
import t from '#tap'

/** Creates named callbacks, and records the order in which they are called. */
function waiters() {
  const called: string[] = []
  return { called, named: (name: string) => () => void called.push(name) }
}

t.test('all callbacks on a signal share one listener, which is removed with the last callback', async (t) => {
  const { signal } = new AbortController()
  const listeners = () => getEventListeners(signal, 'abort').length
  const stops = Array.from({ length: 100 }, () => onAbort(signal, () => t.fail('must not be called')))
  t.equal(listeners(), 1)
  for (const stop of stops.slice(1)) stop()
  t.equal(listeners(), 1)
  stops[0]!()
  stops[0]!()
  t.equal(listeners(), 0)
  const again = onAbort(signal, () => t.fail('must not be called'))
  stops[0]!()
  t.equal(listeners(), 1, 'a repeated unsubscribe does not affect other callbacks')
  again()
})

t.test('an abort calls each remaining callback once, in registration order', async (t) => {
  const { called, named } = waiters()
  const controller = new AbortController()
  const { signal } = controller
  const stop = onAbort(signal, named('left'))
  onAbort(signal, named('first'))
  onAbort(signal, named('second'))
  stop()
  controller.abort()
  t.same(called, ['first', 'second'])
  t.equal(getEventListeners(signal, 'abort').length, 0)
})

t.test('callbacks that are removed or added during an abort are not called', async (t) => {
  const { called, named } = waiters()
  const controller = new AbortController()
  const { signal } = controller
  onAbort(signal, () => {
    called.push('first')
    leave()
    onAbort(signal, named('too late'))
  })
  const leave = onAbort(signal, named('left'))
  onAbort(signal, named('last'))
  controller.abort()
  t.same(called, ['first', 'last'])
  onAbort(signal, named('later still'))()
  t.same(called, ['first', 'last'])
})

t.test('signals are independent, and an undefined signal is a no-op', async (t) => {
  const { called, named } = waiters()
  const [one, other] = [new AbortController(), new AbortController()]
  onAbort(one.signal, named('one'))
  onAbort(other.signal, named('other'))
  one.abort()
  t.same(called, ['one'])
  onAbort(undefined, named('none'))()
  t.same(called, ['one'])
})
