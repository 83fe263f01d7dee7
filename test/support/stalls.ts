/** Keeps a slow machine from triggering the timeouts of code that has no clock parameter. */
import { systemClock as cliClock } from '#server/cli/api/http-client.js'
import { realClock as serverClock } from '#server/member/clock.js'
import type { Test } from '#tap'
import { realClock } from './real.js'

/** Until the test ends, servers and CLI commands in this process measure time with the tests' `realClock`. */
export function ignoreStalls(t: Test): void {
  const { monotonicMs, after, every } = realClock
  replace(t, serverClock, { monotonicMs, after, every })
  replace(t, cliClock, { monotonicMs, after })
}

/** `t.intercept` would record a stack trace for every call. */
function replace<T extends object>(t: Test, target: T, methods: Partial<T>): void {
  const original = { ...target }
  Object.assign(target, methods)
  t.teardown(() => void Object.assign(target, original))
}
