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
import { type Item, item } from './cluster.js'
import { configurationFrom, Stage } from './stage.js'

type Words = readonly string[]
const number = (word: string | undefined) => {
  if (word === undefined || !/^[\d.]+$/.test(word)) throw new Error(`${word} is not a number`)
  return Number(word)
}

const COMMANDS: Readonly<Record<string, (stage: Stage, words: Words) => void>> = {
  add: (stage, [ids, ...words]) => {
    for (const id of ids!.split(',')) stage.cast(id, castingOf(words))
  },
  tick: (stage, [id, count = '1']) => {
    for (let i = 0; i < number(count); i++) stage.act(id, (core) => core.tick())
  },
  campaign: (stage, [id]) => stage.act(id, (core) => core.campaign()),
  propose: (stage, [id, ...texts]) => propose(stage, id, texts),
  configure: (stage, [id, ...words]) => propose(stage, id, [`configure ${words.join(' ')}`]),
  sync: (stage, [id]) => stage.sync(id),
  crash: (stage, [id]) => stage.crash(id),
  restart: (stage, [id]) => stage.restart(id),
  backup: (stage, [id]) => {
    stage.actor(id).copy = stage.actor(id).disk.copy()
  },
  rollback: (stage, [id]) => {
    stage.actor(id).disk = stage.actor(id).copy!.copy()
  },
  read: (stage, [id, read]) => stage.act(id, (core) => core.readIndex(number(read))),
  deliver: (stage, [from, to, how]) => deliver(stage, from!, to!, how),
  drop: (stage, [from, to]) => void lettersOf(stage, from!, to!, true),
  link: (stage, [a, b, state]) => {
    for (const [one, other] of [
      [a, b],
      [b, a],
    ] as const) {
      if (state === 'down') lettersOf(stage, one!, other!, true)
      if (stage.actor(one).core === null) continue
      stage.act(one, (core) => (state === 'down' ? core.linkDown(other!) : core.linkUp(other!)))
    }
  },
  transfer: (stage, [id, to]) => {
    let begun = false
    stage.act(id, (core) => {
      begun = core.handOver(to!)
    })
    if (!begun) stage.say(`${id} cannot transfer leadership`)
  },
  trim: (stage, [id, first]) => {
    const actor = stage.actor(id)
    actor.disk.checkpoint = actor.applied
    actor.disk.trim(logIndex(number(first)))
    stage.act(id, (core) => core.trimmed(logIndex(number(first))))
  },
  apply: (stage, [id, state]) => {
    stage.actor(id).idle = state === 'pause'
    stage.take(stage.actor(id))
  },
  random: (stage, [id, fraction]) => {
    stage.actor(id).draw = number(fraction)
  },
  snapshot: (stage, [from, to, how]) => {
    if (how === 'failed') stage.act(from, (core) => core.snapshotFailed(to!))
    else if (snapshot(stage, from!, to!) && how !== 'begun') installed(stage, to!)
  },
  installed: (stage, [id]) => installed(stage, id!),
  inject: (stage, [from, to, kind, ...json]) => {
    const message = { kind: MESSAGE[kind as keyof typeof MESSAGE], ...JSON.parse(json.join(' ')) } as Message<Item>
    stage.deliver(from!, message, to!)
  },
  run: (stage, [count]) => {
    quietly(stage, () => {
      for (let i = 0; i < number(count); i++) {
        for (const { id, core } of stage.actors.values()) if (core !== null) stage.act(id, (one) => one.tick())
        stage.settle()
      }
    })
  },
  capacity: (stage, [id]) => stage.say(`${id} can propose ${stage.core(id).roomBytes} more bytes`),
  quorum: (stage, [id]) => stage.say(`${id} has ${stage.core(id).quorumFresh ? 'a' : 'no'} quorum`),
  'commit-updates': (stage, [id, how]) =>
    stage.act(id, (core) => {
      core.holdsNotices = how === 'deferred'
    }),
  stabilize: (stage) => quietly(stage, () => stage.settle()),
  status: (stage, ids) => {
    for (const id of ids) stage.show(id)
  },
}

/** Runs a scenario, and returns its comments and commands with the actual output. */
export function play(script: string): string {
  const stage = new Stage()
  const out: string[] = []
  for (const line of script.split('\n')) {
    if (line === '' || line.startsWith('#')) out.push(line)
    if (!line.startsWith('> ')) continue
    const [name, ...words] = line.slice(2).trim().split(/\s+/)
    const command = COMMANDS[name!]
    if (command === undefined) throw new Error(`unknown command: ${name}`)
    out.push(line)
    try {
      command(stage, words)
      out.push(...stage.takeLines())
    } catch (error) {
      out.push(...stage.takeLines(), `! ${(error as Error).message}`)
    }
  }
  return out.join('\n')
}

function castingOf(words: Words) {
  const at = (word: string) => words.indexOf(word)
  const entries: { term: number; text: string }[] = []
  for (let i = at('log') + 1; i < words.length && /^\d/.test(words[i]!); i++) {
    const [of, configuration] = words[i]!.split(':')
    const text = configuration === undefined ? 'old' : `configure ${configuration.replaceAll(',', ' ')}`
    entries.push({ term: number(of), text })
  }
  return {
    term: number(words[at('term') + 1]),
    vote: at('vote') < 0 ? null : words[at('vote') + 1]!,
    entries,
    applied: at('applied') < 0 ? Math.min(1, entries.length) : number(words[at('applied') + 1]),
    configuration: configurationFrom(words.slice(at('in') + 1).join(' ')),
  }
}

function propose(stage: Stage, id: string | undefined, texts: Words): void {
  stage.act(id, (core) => {
    const { term, lastIndex } = core.status
    try {
      core.propose(texts.map((text, i) => item(term, logIndex(lastIndex + 1 + i), text)))
    } catch (error) {
      stage.say(`${id} rejects the proposal: ${(error as Error).message}`)
    }
  })
}

/** The messages queued from one node to another, in order. Removes them from the queue if `take` is true. */
function lettersOf(stage: Stage, from: string, to: string, take: boolean): Message<Item>[] {
  const letters = stage.mail.filter((letter) => letter.from === from && letter.addressed.to === to)
  if (take) for (const letter of letters) stage.mail.splice(stage.mail.indexOf(letter), 1)
  return letters.map((letter) => letter.addressed.message)
}

function deliver(stage: Stage, from: string, to: string, how: string | undefined): void {
  const letters = lettersOf(stage, from, to, how === undefined)
  if (letters.length === 0) throw new Error(`no message is queued from ${from} to ${to}`)
  if (how === 'last') {
    const last = stage.mail.findLastIndex((letter) => letter.from === from && letter.addressed.to === to)
    letters.splice(0, letters.length - 1)
    stage.mail.splice(last, 1)
  }
  for (const letter of letters) stage.deliver(from, letter, to)
}

function snapshot(stage: Stage, from: string, to: string): boolean {
  const { index, term, configuration } = stage.actor(from).applied
  if (!stage.core(to).needsSnapshot(index, term)) {
    stage.say(`${to} needs no snapshot`)
    return false
  }
  stage.actor(to).installing = { index, term, configuration }
  return true
}

function installed(stage: Stage, id: string): void {
  stage.actor(id).restore()
  stage.take(stage.actor(id))
}

function quietly(stage: Stage, what: () => void): void {
  stage.quiet = true
  try {
    what()
  } finally {
    stage.quiet = false
  }
}
