import type { ChildProcess } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { GroupSignalProbe } from '#server/cli/run/group-signal-probe.js'
import t from '#tap'

t.test('a group signal is recognized although replacing the killed probe takes long', async (t) => {
  const spawned: ChildProcess[] = []
  let nowMs = performance.now()
  const onSpawn = (message: unknown) => {
    spawned.push((message as { process: ChildProcess }).process)
    nowMs += 1_000
  }
  subscribe('child_process', onSpawn)
  performance.now = () => nowMs
  const probe = new GroupSignalProbe()
  t.teardown(() => {
    Reflect.deleteProperty(performance, 'now')
    unsubscribe('child_process', onSpawn)
    return probe.close()
  })
  spawned[0]!.kill('SIGTERM')
  await once(spawned[0]!, 'exit')
  t.equal(await probe.groupReceived('SIGTERM'), true)
  nowMs += 1_000
  t.equal(await probe.groupReceived('SIGTERM'), false, 'a later signal is judged by itself')
})
