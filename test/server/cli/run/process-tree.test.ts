/** Which processes `leasehold run` signals, tested on fake process tables. */

import { ProcessTree } from '#server/cli/run/process-tree.js'
import { type Process, parsePsOutput } from '#server/cli/run/processes.js'
import t from '#tap'

const ROOT = { pid: 10, started: 5, mark: 'nowhere to be found', group: 1, session: 1 }

/** `run` is 5, and the shell that started it is 1; the command is 10. */
function fakeTree(...more: Partial<Process>[]) {
  const list: Process[] = [{ pid: 10 }, ...more].map((one) => ({
    parent: 5,
    group: 1,
    session: 1,
    started: 6,
    pid: 0,
    ...one,
  }))
  const sent: string[] = []
  const gone = new Set<number>()
  const deliver = (pid: number, signal: NodeJS.Signals) => {
    sent.push(`${signal} ${pid}`)
    if (signal === 'SIGKILL') gone.add(pid)
  }
  const alive = () => list.filter(({ pid }) => !gone.has(pid))
  return { tree: new ProcessTree(ROOT, alive, deliver), list, sent }
}
const SHELL = { pid: 1, parent: 0, started: 1 }
const RUN = { pid: 5, parent: 1, started: 5 }

t.test('descendants are found by ancestry, and stay in the tree when they are orphaned', async (t) => {
  const { tree: found, list } = fakeTree(SHELL, RUN, { pid: 11, parent: 10 }, { pid: 12, parent: 11, session: 12 })
  const pids = () => found.members().map(({ pid }) => pid)
  t.same(pids(), [10, 11, 12])
  t.same(
    found.sessionMembers().map(({ pid }) => pid),
    [10, 11],
  )
  list.splice(0, list.length, { ...list[4]!, parent: 1 }, { pid: 11, parent: 1, group: 1, session: 1, started: 99 })
  t.same(pids(), [12], 'a reused PID is not part of the tree')
})

t.test('a signal reaches each process once, and never the shell', async (t) => {
  const others = [SHELL, RUN, { pid: 11, parent: 10 }]
  // Like timeout(1): a separate group, to which it forwards signals itself.
  const otherGroup = [
    { pid: 12, parent: 10, group: 12 },
    { pid: 13, parent: 12, group: 12 },
  ]
  const alone = fakeTree(...others, ...otherGroup)
  alone.tree.forward('SIGTERM', false)
  t.same(alone.sent, ['SIGTERM 10', 'SIGTERM 11', 'SIGTERM 12'])
  const whole = fakeTree(...others, ...otherGroup)
  whole.tree.forward('SIGINT', true)
  t.same(whole.sent, ['SIGINT 12'])
})

t.test('all processes are stopped before any is killed, including one that starts meanwhile', async (t) => {
  const { tree: killed, sent, list } = fakeTree(RUN, { pid: 11, parent: 10 })
  const late: Process = { pid: 12, parent: 11, group: 1, session: 1, started: 7 }
  let scans = 0
  killed.kill(() => {
    if (scans++ === 1) list.push(late)
    return killed.members()
  })
  t.same(sent, ['SIGSTOP 10', 'SIGSTOP 11', 'SIGSTOP 12', 'SIGKILL 10', 'SIGKILL 11', 'SIGKILL 12'])
  t.same(killed.members(), [])
})

t.test('ps output is parsed, without zombies', async (t) => {
  t.same(parsePsOutput('    1     0     1 Ss\n   17     1    17 Z+\n  230    17    17 R+\n'), [
    { pid: 1, parent: 0, group: 1, session: 0, started: 0 },
    { pid: 230, parent: 17, group: 17, session: 0, started: 0 },
  ])
})
