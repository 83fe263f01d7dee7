/**
 * Randomized simulation of Raft. Checks safety at every step, and that the cluster recovers once the faults stop. A
 * failure reports its seed.
 */
import t from '#tap'
import { scaled } from '../../../../support/effort.js'
import { SEED } from '../../../../support/seed.js'
import { type Member, Simulation } from './simulation.js'

const STEPS = 2_000
/** The length in steps of each phase. Phases with few faults alternate with phases with many. */
const PHASE_STEPS = 400
/** How many ticks the cluster gets to recover. */
const RECOVERY_TICKS = 200

/** Runs one random event. Most are normal operation, so that the faults have state to break. */
function runStep(sim: Simulation, faulty: boolean): void {
  const member = sim.pick(sim.members)
  const roll = sim.random()
  if (roll < 0.12) tick(sim, member)
  else if (roll < 0.62) deliverOne(sim)
  else if (roll < 0.82) sim.completeWrite(member)
  else if (roll < 0.89) sim.propose(leaderOr(sim, member), 1 + Math.floor(sim.random() * 6))
  else if (roll < 0.92) sim.read(leaderOr(sim, member))
  else if (faulty || roll < 0.925) injectFault(sim, member)
}

function injectFault(sim: Simulation, member: Member): void {
  const other = sim.pick(sim.members)
  const roll = sim.random()
  if (roll < 0.1) sim.crash(member)
  else if (roll < 0.4) sim.start(member)
  else if (roll < 0.45) sim.link(member, other, false)
  else if (roll < 0.55) sim.link(member, other, true)
  else if (roll < 0.59) sim.partitions.add(`${member.id}>${other.id}`)
  else if (roll < 0.63) isolate(sim, leaderOr(sim, member))
  else if (roll < 0.72) healPartitions(sim)
  else if (roll < 0.77) sim.trim(member)
  else if (roll < 0.8) sim.feed(leaderOr(sim, member), (core) => core.transferLeadership(other.id))
  else if (roll < 0.83) sim.feed(member, (core) => core.campaign())
  else if (roll < 0.93) sim.reconfigure(leaderOr(sim, member), ...randomMembers(sim))
  else member.reads.clear()
}

function deliverOne(sim: Simulation): void {
  const { packets: parcels } = sim
  if (parcels.length === 0) return
  // Usually deliver one of the oldest packets, and sometimes any packet.
  const span = sim.chance(0.8) ? Math.min(4, parcels.length) : parcels.length
  const [packet] = parcels.splice(Math.floor(sim.random() * span), 1)
  if (sim.chance(0.05)) parcels.push(packet!)
  if (sim.chance(0.05)) sim.lose(packet!)
  else sim.deliver(packet!)
  if (parcels.length > 200) for (const old of parcels.splice(0, 100)) sim.lose(old)
}

/** Usually one of the members that consider themselves the leader, otherwise `member`. */
function leaderOr(sim: Simulation, member: Member): Member {
  const leaders = sim.members.filter(({ core }) => core?.status.role === 'leader')
  return leaders.length > 0 && sim.chance(0.9) ? sim.pick(leaders) : member
}

function healPartitions(sim: Simulation): void {
  sim.partitions.clear()
  for (const member of sim.members) member.tickRate = 1
}

function tick(sim: Simulation, member: Member): void {
  if (sim.chance(member.tickRate)) sim.feed(member, (core) => core.tick())
}

/** Partitions the member without closing its links. It also slows down, so it stays leader after it is replaced. */
function isolate(sim: Simulation, member: Member): void {
  member.tickRate = 0.1
  for (const { id } of sim.members) sim.partitions.add(`${member.id}>${id}`).add(`${id}>${member.id}`)
}

function randomMembers(sim: Simulation): [string[], string[]] {
  const voters: string[] = []
  const learners: string[] = []
  for (const { id } of sim.members) {
    const roll = sim.random()
    if (roll < 0.6) voters.push(id)
    else if (roll < 0.8) learners.push(id)
  }
  return [voters.length > 0 ? voters : [sim.members[0]!.id], learners]
}

/** Stops all faults and restarts every member. Returns true if all members then apply the leader's whole log. */
function recovers(sim: Simulation): boolean {
  sim.partitions.clear()
  sim.appliesEagerly = true
  for (const member of sim.members) {
    sim.start(member)
    for (const other of sim.members) if (other !== member) sim.feed(member, (core) => core.linkUp(other.id))
  }
  for (let round = 0; round < RECOVERY_TICKS; round++) {
    for (const member of sim.members) sim.feed(member, (core) => core.tick())
    stabilize(sim)
    const leader = sim.members.find(({ core }) => core?.status.role === 'leader')
    if (leader === undefined) continue
    const { voters, learners, outgoing } = leader.core!.status.configuration
    const named = sim.members.filter(({ id }) => voters.includes(id) || learners.includes(id))
    const goal = leader.core!.status.lastIndex
    if (round > RECOVERY_TICKS / 2 && outgoing.length === 0 && named.every(({ applied }) => applied.index === goal))
      return true
    if (leader.core!.mayReconfigure && outgoing.length > 0) sim.reconfigure(leader, [], [])
    else if (round < RECOVERY_TICKS / 2 || !leader.core!.mayReconfigure) sim.propose(leader, 1)
  }
  return false
}

function stabilize(sim: Simulation): void {
  for (let i = 0; i < 2_000; i++) {
    for (const member of sim.members) sim.completeWrite(member)
    const packet = sim.packets.shift()
    if (packet !== undefined) sim.deliver(packet)
    else if (sim.members.every(({ writeInFlight: flight, installing }) => flight === null && installing === null))
      return
  }
}

function simulate(seed: number, voters: number, spares: number): void {
  const sim = new Simulation(seed, voters, spares)
  try {
    for (let step = 0; step < STEPS; step++) runStep(sim, step % (2 * PHASE_STEPS) >= PHASE_STEPS)
    if (!recovers(sim)) throw new Error(`the cluster did not recover: ${sim.describe()}`)
  } catch (error) {
    throw new Error(`seed ${seed}: ${(error as Error).message}`, { cause: error })
  }
}

/** To run more seeds: `RAFT_SEEDS=5000 node test/dist/server/log/raft/core/random.test.js`. */
const FROM = Number(process.env.RAFT_SEED ?? SEED)
const COUNT = Number(process.env.RAFT_SEEDS ?? scaled(200))

for (const [voters, spares] of [
  [3, 0],
  [5, 0],
  [3, 2],
] as const) {
  t.test(`${voters} voters and ${spares} spare members stay safe and recover in ${COUNT} simulations`, async (t) => {
    for (let seed = FROM; seed < FROM + COUNT; seed++) {
      try {
        simulate(seed * 10 + voters + spares, voters, spares)
      } catch (error) {
        t.fail(`${(error as Error).message}\n${((error as Error).cause as Error).stack}`)
        return
      }
    }
    t.pass('all seeds')
  })
}
