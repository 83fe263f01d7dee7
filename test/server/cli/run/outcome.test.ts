/** What `leasehold run` records about a command that has exited. */
import { findStopSignal, outcomeOf } from '#server/cli/run/outcome.js'
import t from '#tap'

const exit = (code: number) => ({ code, signal: null })

t.test('HUP and QUIT have stopped only a command that died of them', async (t) => {
  t.equal(findStopSignal(exit(0), ['SIGHUP', 'SIGTERM']), 'SIGTERM')
  t.equal(findStopSignal(exit(1), ['SIGINT']), 'SIGINT')
  t.equal(findStopSignal(exit(1), ['SIGHUP', 'SIGQUIT']), null)
  t.equal(findStopSignal({ code: 129, signal: 'SIGHUP' }, ['SIGHUP']), 'SIGHUP')
  t.equal(findStopSignal(exit(131), ['SIGQUIT']), 'SIGQUIT', 'as a shell reports it')
  t.equal(findStopSignal({ code: 143, signal: 'SIGTERM' }, []), null, 'the signal did not come through run')
})

t.test('a stopped command has failed only if it is a scheduled job', async (t) => {
  const failed = (error: string) => ({ result: 'failed', error })
  for (const isScheduled of [false, true]) {
    t.strictSame(outcomeOf(exit(0), null, isScheduled), { result: 'succeeded' })
    t.strictSame(outcomeOf(exit(3), null, isScheduled), failed('exit 3'))
    t.strictSame(outcomeOf({ code: 137, signal: 'SIGKILL' }, null, isScheduled), failed('signal SIGKILL'))
  }
  for (const code of [0, 143]) t.strictSame(outcomeOf(exit(code), 'SIGTERM', false), { result: 'none' })
  t.strictSame(outcomeOf(exit(143), 'SIGTERM', true), failed('exit 143'))
  t.strictSame(outcomeOf(exit(0), 'SIGTERM', true), failed('interrupted by SIGTERM'))
})
