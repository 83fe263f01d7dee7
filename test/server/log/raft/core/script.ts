/**
 * The scenario interpreter. A line that starts with `> ` is a command, and the lines after it are its expected output.
 * `#` starts a comment. In the output, `3@2` is the entry with index 3 and term 2. Commands:
 *
 *   add ID,ID... term T [vote ID] log T T:CONFIGURATION ... [applied N] in VOTERS [| OUTGOING [| LEARNERS]]
 *   tick ID [N]      campaign ID      propose ID TEXT...      configure ID VOTERS | OUTGOING | LEARNERS
 *   read ID NUMBER   transfer ID TO   trim ID FIRST           crash ID      restart ID
 *   sync ID                             complete the write in flight
 *   deliver FROM TO [last | copy]       deliver all queued messages, only the last, or all while keeping them queued
 *   drop FROM TO                        discard the queued messages
 *   inject FROM TO KIND JSON            deliver a forged message
 *   link ID ID up|down                  open or close a link
 *   snapshot FROM TO [failed | begun]   install a snapshot, fail it, or start an installation that `installed ID` ends
 *   backup ID, rollback ID              copy the disk, and later replace the disk with that copy
 *   apply ID pause|resume               stop or resume applying committed entries
 *   random ID FRACTION                  set the random number for election timeouts
 *   commit-updates ID deferred|immediate
 *   stabilize                           deliver and sync until nothing is left
 *   run N                               tick every node and stabilize, N times
 *   status ID..., capacity ID, quorum ID    print the state, `proposalBytesLeft` or `quorumFresh`
 */
import { logIndex } from '@leasehold/protocol'
import { MESSAGE, type Message } from '@leasehold/server/raft'
import { type TestEntry, testEntry } from './entry.js'
import { parseConfiguration, ScenarioEnv } from './scenario-env.js'

type Words = readonly string[]
const number = (word: string | undefined) => {
  if (word === undefined || !/^[\d.]+$/.test(word)) throw new Error(`${word} is not a number`)
  return Number(word)
}

const COMMANDS: Readonly<Record<string, (env: ScenarioEnv, words: Words) => void>> = {
  add: (env, [ids, ...words]) => {
    for (const id of ids!.split(',')) env.addNode(id, parseNodeSpec(words))
  },
  tick: (env, [id, count = '1']) => {
    for (let i = 0; i < number(count); i++) env.feed(id, (core) => core.tick())
  },
  campaign: (env, [id]) => env.feed(id, (core) => core.campaign()),
  propose: (env, [id, ...texts]) => propose(env, id, texts),
  configure: (env, [id, ...words]) => propose(env, id, [`configure ${words.join(' ')}`]),
  sync: (env, [id]) => env.sync(id),
  crash: (env, [id]) => env.crash(id),
  restart: (env, [id]) => env.restart(id),
  backup: (env, [id]) => {
    env.node(id).copy = env.node(id).disk.copy()
  },
  rollback: (env, [id]) => {
    env.node(id).disk = env.node(id).copy!.copy()
  },
  read: (env, [id, read]) => env.feed(id, (core) => core.readIndex(number(read))),
  deliver: (env, [from, to, how]) => deliver(env, from!, to!, how),
  drop: (env, [from, to]) => void queuedMessages(env, from!, to!, true),
  link: (env, [a, b, state]) => {
    for (const [one, other] of [
      [a, b],
      [b, a],
    ] as const) {
      if (state === 'down') queuedMessages(env, one!, other!, true)
      if (env.node(one).core === null) continue
      env.feed(one, (core) => (state === 'down' ? core.linkDown(other!) : core.linkUp(other!)))
    }
  },
  transfer: (env, [id, to]) => {
    let begun = false
    env.feed(id, (core) => {
      begun = core.transferLeadership(to!)
    })
    if (!begun) env.print(`${id} cannot transfer leadership`)
  },
  trim: (env, [id, first]) => {
    const node = env.node(id)
    node.disk.checkpoint = node.applied
    node.disk.trim(logIndex(number(first)))
    env.feed(id, (core) => core.trimmed(logIndex(number(first))))
  },
  apply: (env, [id, state]) => {
    env.node(id).applyPaused = state === 'pause'
    env.drain(env.node(id))
  },
  random: (env, [id, fraction]) => {
    const value = number(fraction)
    env.node(id).random = () => value
  },
  snapshot: (env, [from, to, how]) => {
    if (how === 'failed') env.feed(from, (core) => core.snapshotFailed(to!))
    else if (snapshot(env, from!, to!) && how !== 'begun') finishInstall(env, to!)
  },
  installed: (env, [id]) => finishInstall(env, id!),
  inject: (env, [from, to, kind, ...json]) => {
    const message = { kind: MESSAGE[kind as keyof typeof MESSAGE], ...JSON.parse(json.join(' ')) } as Message<TestEntry>
    env.deliver(from!, message, to!)
  },
  run: (env, [count]) => quietly(env, () => env.run(number(count))),
  capacity: (env, [id]) => env.print(`${id} can propose ${env.core(id).proposalBytesLeft} more bytes`),
  quorum: (env, [id]) => env.print(`${id} has ${env.core(id).quorumFresh ? 'a' : 'no'} quorum`),
  'commit-updates': (env, [id, how]) =>
    env.feed(id, (core) => {
      core.defersCommitUpdates = how === 'deferred'
    }),
  stabilize: (env) => quietly(env, () => env.stabilize()),
  status: (env, ids) => {
    for (const id of ids) env.printStatus(id)
  },
}

/** Runs a scenario, and returns its comments and commands with the actual output. */
export function play(script: string): string {
  const env = new ScenarioEnv()
  const out: string[] = []
  for (const line of script.split('\n')) {
    if (line === '' || line.startsWith('#')) out.push(line)
    if (!line.startsWith('> ')) continue
    const [name, ...words] = line.slice(2).trim().split(/\s+/)
    const command = COMMANDS[name!]
    if (command === undefined) throw new Error(`unknown command: ${name}`)
    out.push(line)
    try {
      command(env, words)
      out.push(...env.takeLines())
    } catch (error) {
      out.push(...env.takeLines(), `! ${(error as Error).message}`)
    }
  }
  return out.join('\n')
}

function parseNodeSpec(words: Words) {
  const at = (word: string) => words.indexOf(word)
  const entries: { term: number; text: string }[] = []
  for (let i = at('log') + 1; i < words.length && /^\d/.test(words[i]!); i++) {
    const [entryTerm, configuration] = words[i]!.split(':')
    const text = configuration === undefined ? 'old' : `configure ${configuration.replaceAll(',', ' ')}`
    entries.push({ term: number(entryTerm), text })
  }
  return {
    term: number(words[at('term') + 1]),
    vote: at('vote') < 0 ? null : words[at('vote') + 1]!,
    entries,
    applied: at('applied') < 0 ? Math.min(1, entries.length) : number(words[at('applied') + 1]),
    configuration: parseConfiguration(words.slice(at('in') + 1).join(' ')),
  }
}

function propose(env: ScenarioEnv, id: string | undefined, texts: Words): void {
  env.feed(id, (core) => {
    const { term, lastIndex } = core.status
    try {
      core.propose(texts.map((text, i) => testEntry(term, logIndex(lastIndex + 1 + i), text)))
    } catch (error) {
      env.print(`${id} rejects the proposal: ${(error as Error).message}`)
    }
  })
}

/** The messages queued from one node to another, in order. Removes them from the queue if `take` is true. */
function queuedMessages(env: ScenarioEnv, from: string, to: string, take: boolean): Message<TestEntry>[] {
  const messages = env.network.filter((queued) => queued.from === from && queued.addressed.to === to)
  if (take) for (const queued of messages) env.network.splice(env.network.indexOf(queued), 1)
  return messages.map((queued) => queued.addressed.message)
}

function deliver(env: ScenarioEnv, from: string, to: string, how: string | undefined): void {
  const messages = queuedMessages(env, from, to, how === undefined)
  if (messages.length === 0) throw new Error(`no message is queued from ${from} to ${to}`)
  if (how === 'last') {
    const last = env.network.findLastIndex((queued) => queued.from === from && queued.addressed.to === to)
    messages.splice(0, messages.length - 1)
    env.network.splice(last, 1)
  }
  for (const queued of messages) env.deliver(from, queued, to)
}

function snapshot(env: ScenarioEnv, from: string, to: string): boolean {
  const { index, term, configuration } = env.node(from).applied
  if (!env.core(to).needsSnapshot(index, term)) {
    env.print(`${to} needs no snapshot`)
    return false
  }
  env.node(to).installing = { index, term, configuration }
  return true
}

function finishInstall(env: ScenarioEnv, id: string): void {
  env.node(id).restore()
  env.drain(env.node(id))
}

function quietly(env: ScenarioEnv, what: () => void): void {
  env.quiet = true
  try {
    what()
  } finally {
    env.quiet = false
  }
}
