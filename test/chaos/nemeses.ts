/**
 * The nemeses: faults that are injected into a cluster under load. A scenario calls one repeatedly until its time is
 * up, and `ChaosCluster.heal` then undoes whatever is left.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { World } from './cluster.js'
import type { Member } from './member.js'
import { inject } from './strace.js'

export type Need = 'three members' | 'network' | 'small disks' | 'strace'

/** Which members a fault affected. */
export type Struck = 'leader' | 'follower' | 'several'

export interface Nemesis {
  readonly name: string
  readonly needs: readonly Need[]
  /** Whether it alternates between the leader and a follower. */
  readonly inTurn?: boolean
  /** Injects the fault once. `turn` increases by one with each call. */
  strike(world: World, random: () => number, pauseMsMax: number, turn: number): Promise<Strike>
}

export interface Strike {
  readonly kind: string
  readonly struck: Struck
}

const pick = <T>(random: () => number, of: readonly T[]): T => of[Math.floor(random() * of.length)]!

/** Picks the leader on even turns and a follower on odd ones. A single member is always the leader. */
async function inTurn(world: World, random: () => number, turn: number): Promise<{ member: Member; struck: Struck }> {
  const leader = await world.leader()
  const others = world.others(leader)
  if (others.length === 0 || turn % 2 === 0) return { member: leader, struck: 'leader' }
  return { member: pick(random, others), struck: 'follower' }
}

const aFollower = async (world: World, random: () => number): Promise<Member> =>
  pick(random, world.others(await world.leader()))

/** Creates a nemesis whose target is always the same. */
function always(
  name: string,
  needs: readonly Need[],
  struck: Struck,
  strike: (world: World, random: () => number, pauseMsMax: number) => Promise<void>,
): Nemesis {
  return {
    name,
    needs,
    async strike(world, random, pauseMsMax) {
      await strike(world, random, pauseMsMax)
      return { kind: name, struck }
    },
  }
}

async function killAndRestart(members: readonly Member[], random: () => number): Promise<void> {
  await Promise.all(members.map((member) => member.end('SIGKILL')))
  await sleep(random() * 800)
  for (const member of members) member.start()
  await Promise.all(members.map((member) => member.ready()))
}

async function pause(member: Member, random: () => number, pauseMsMax: number): Promise<void> {
  member.signal('SIGSTOP')
  // Log-uniform between 100 ms and `pauseMsMax`.
  await sleep(100 * (pauseMsMax / 100) ** random())
  member.signal('SIGCONT')
}

async function cutFor(world: World, random: () => number, cut: () => void): Promise<void> {
  cut()
  await sleep(300 + random() * 3_000)
  world.network!.heal()
}

const kills: readonly Nemesis[] = [
  always('kill -9 the leader', [], 'leader', async (world, random) => killAndRestart([await world.leader()], random)),
  always('kill -9 a follower', ['three members'], 'follower', async (world, random) =>
    killAndRestart([await aFollower(world, random)], random),
  ),
  always('kill -9 two members', ['three members'], 'several', (world, random) =>
    killAndRestart(world.others(pick(random, world.members)), random),
  ),
  always('kill -9 all members', ['three members'], 'several', (world, random) => killAndRestart(world.members, random)),
]

const pauses: readonly Nemesis[] = [
  always('pause the leader', [], 'leader', async (world, random, pauseMsMax) =>
    pause(await world.leader(), random, pauseMsMax),
  ),
  always('pause a follower', ['three members'], 'follower', async (world, random, pauseMsMax) =>
    pause(await aFollower(world, random), random, pauseMsMax),
  ),
]

const NETWORK: readonly Need[] = ['three members', 'network']

async function cutOff(world: World, random: () => number, member: Member): Promise<void> {
  await cutFor(world, random, () => {
    for (const other of world.others(member)) world.network!.cut(member.number, other.number)
  })
}

const cuts: readonly Nemesis[] = [
  always('isolate the leader', NETWORK, 'leader', async (world, random) => cutOff(world, random, await world.leader())),
  always('isolate a follower', NETWORK, 'follower', async (world, random) =>
    cutOff(world, random, await aFollower(world, random)),
  ),
  always('one-way partition of leader and follower', NETWORK, 'several', async (world, random) => {
    const leader = await world.leader()
    const other = pick(random, world.others(leader))
    const [from, to] = random() < 0.5 ? [leader, other] : [other, leader]
    await cutFor(world, random, () => world.network!.cutOneWay(from.number, to.number))
  }),
  {
    name: 'isolate a member in one direction',
    needs: NETWORK,
    inTurn: true,
    async strike(world, random, _pauseMsMax, turn) {
      const { member, struck } = await inTurn(world, random, turn)
      const deaf = random() < 0.5
      await cutFor(world, random, () => {
        for (const { number } of world.others(member))
          world.network!.cutOneWay(deaf ? number : member.number, deaf ? member.number : number)
      })
      return { kind: this.name, struck }
    },
  },
  always('bridge: two members reach only the third', NETWORK, 'several', async (world, random) => {
    const [a, b] = world.others(pick(random, world.members))
    await cutFor(world, random, () => world.network!.cut(a!.number, b!.number))
  }),
  always('isolate all members', NETWORK, 'several', async (world, random) => {
    await cutFor(world, random, () => {
      for (const a of world.members)
        for (const b of world.members) if (a.number < b.number) world.network!.cut(a.number, b.number)
    })
  }),
]

const disks: readonly Nemesis[] = [
  {
    name: 'fill the disk of a member',
    needs: ['small disks'],
    inTurn: true,
    async strike(world, random, _pauseMsMax, turn) {
      const { member, struck } = await inTurn(world, random, turn)
      const disk = world.disks[world.members.indexOf(member)]!
      member.mayEnd = true
      disk.fill()
      await member.ended(1_000 + random() * 2_000)
      disk.free()
      await restarted(member)
      return { kind: this.name, struck }
    },
  },
  {
    name: 'fail disk syncs',
    needs: ['strace'],
    inTurn: true,
    async strike(world, random, _pauseMsMax, turn) {
      const { member, struck } = await inTurn(world, random, turn)
      member.mayEnd = true
      const injection = await inject(member.pid, 'error=EIO')
      // A member must exit after a failed write.
      const ended = await member.ended(10_000)
      await injection.stop()
      if (!ended) throw new Error(`${member.name} kept running after EIO`)
      await restarted(member)
      return { kind: this.name, struck }
    },
  },
  {
    name: 'delay disk syncs',
    needs: ['strace'],
    inTurn: true,
    async strike(world, random, _pauseMsMax, turn) {
      const { member, struck } = await inTurn(world, random, turn)
      const ms = pick(random, [5, 50, 300, 1_500])
      const injection = await inject(member.pid, `delay_enter=${ms * 1_000}`)
      await sleep(1_000 + random() * 2_000)
      await injection.stop()
      return { kind: this.name, struck }
    },
  },
]

/** Starts the member if it has exited, and waits until it is ready. */
async function restarted(member: Member): Promise<void> {
  if (!member.alive) member.start()
  await member.ready()
  member.mayEnd = false
}

const alone: readonly Nemesis[] = [...kills, ...pauses, ...cuts, ...disks]

/** The nemesis that picks a random fault each time. Each injection is counted under that fault's name. */
export const MIXED = 'mixed faults'

export const NEMESES: readonly Nemesis[] = [
  ...alone,
  {
    name: MIXED,
    needs: ['three members'],
    strike(world, random, pauseMsMax, turn) {
      const possible = [...kills, ...pauses, ...(world.network === null ? [] : cuts)]
      return pick(random, possible).strike(world, random, Math.min(pauseMsMax, 2_000), turn)
    },
  },
]
