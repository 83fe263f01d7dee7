/**
 * Clock rate monitoring: however the client's clocks are corrected, it never uses a grant after the cluster expired it.
 */
import { ClockRateMonitor, type Clocks, type Mark, Timeline, validityMs } from '@leasehold/client/internals'
import t from 'tap'
import fc from '../../support/fast-check.js'

const DRIFT = 0.015

/** Simulates real time, the cluster's clock and one machine's clocks, each running at its own rate. */
class World implements Clocks {
  trueMs = 0
  #clusterMs = 1e6
  #ownMs = 0
  #wallMs = 1.7e12
  clusterRate = 1
  ownRate = 1
  readonly warnings: string[] = []
  readonly timeline = new Timeline(this)
  readonly pace = new ClockRateMonitor(this.timeline, DRIFT, (detail) => this.warnings.push(detail))

  monotonicMs = () => 5_000 + this.#ownMs
  wallMs = () => Math.floor(this.#wallMs + this.#ownMs)
  uptimeMs = () => Math.floor((90_000 + this.#ownMs) / 10) * 10
  after = () => ({ cancel: () => {}, hold: () => {} })
  next = () => {}
  soon = () => {}

  get clusterMs(): number {
    return Math.floor(this.#clusterMs)
  }
  pass(ms: number): void {
    this.trueMs += ms
    this.#clusterMs += ms * this.clusterRate
    this.#ownMs += ms * this.ownRate
  }
  /** Advances time while the cluster has no leader, so cluster time is paused. */
  leaderless(ms: number): void {
    this.trueMs += ms
    this.#ownMs += ms * this.ownRate
  }
  /** Advances time while all of the machine's clocks are stopped, as in a paused VM. */
  paused(ms: number): void {
    this.trueMs += ms
    this.#clusterMs += ms * this.clusterRate
  }
  setWall(byMs: number): void {
    this.#wallMs += byMs
  }

  /** Simulates a renewal. The returned grant expires at cluster time `endMs`. */
  renew(ttlMs: number, toMs = 2, backMs = 2): Grant {
    const sent = this.timeline.mark()
    this.pass(toMs)
    const stampMs = this.clusterMs
    this.pass(backMs)
    const mark = this.pace.answered(sent, stampMs)
    return { mark, validityMs: validityMs(ttlMs, this.pace.drift), endMs: stampMs + ttlMs }
  }
  leftMs(grant: Grant): number {
    return this.timeline.leftMs(grant.mark, grant.validityMs)
  }
  /** Advances time until the grant expires locally. Returns how much earlier that is than on the cluster. */
  sparedMs(grant: Grant): number {
    while (this.leftMs(grant) >= 1) this.pass(Math.max(0.5, this.leftMs(grant) / 2))
    return grant.endMs - this.clusterMs
  }
}

interface Grant {
  readonly mark: Mark
  readonly validityMs: number
  readonly endMs: number
}

t.test(
  "a clock slewed at chrony's default maximum rate is detected and reported",
  async (t) => {
    const world = new World()
    for (let i = 0; i < 4; i++) {
      world.renew(10_000)
      world.pass(5_000)
    }
    world.ownRate = 1 - 0.08333
    world.renew(10_000)
    world.pass(5_000)
    t.ok(world.sparedMs(world.renew(10_000)) >= 0, 'after one response, no grant is used past its expiry')
    for (let i = 0; i < 8; i++) {
      t.ok(world.pace.drift > 0.08333 && world.pace.drift < 0.11, `${world.pace.drift}`)
      world.pass(5_000)
      world.renew(10_000)
    }
    t.match(world.warnings, [/this machine's clocks run 8\.\d% slower than the cluster's/])
    world.ownRate = 1
    for (let i = 0; i < 8; i++) {
      world.pass(5_000)
      world.renew(10_000)
    }
    t.equal(world.pace.drift, DRIFT, 'the drift returns to normal when slewing ends')
    t.equal(world.warnings.length, 1)
  },
)

t.test(
  'a paused VM detects the pause from the next response, without waiting for a clock correction',
  async (t) => {
    const world = new World()
    world.renew(60_000)
    world.pass(5_000)
    const before = world.renew(60_000)
    world.paused(61_000)
    t.ok(world.leftMs(before) > 50_000, 'the pause cannot be detected locally')
    const after = world.renew(10_000)
    t.ok(world.leftMs(before) <= 0)
    t.ok(world.timeline.suspended(before.mark, before.validityMs))
    t.ok(world.leftMs(after) > 9_800, 'a new grant is not shortened')
    world.paused(61_000)
    world.pace.observe(world.clusterMs)
    t.ok(world.leftMs(after) <= 0, 'a handshake also reveals the pause')
  },
)

t.test('paused cluster time and responses without a timestamp do not change the drift estimate', async (t) => {
  const world = new World()
  for (let i = 0; i < 10; i++) {
    world.renew(10_000, 50, 1)
    world.leaderless(4_000)
    world.pass(1_000)
  }
  t.equal(world.pace.drift, DRIFT)
  const mark = world.timeline.mark()
  t.equal(world.pace.answered(mark, undefined), mark)
})

const ms = (max: number) => fc.double({ min: 0, max, noNaN: true })
const step = fc.oneof(
  fc.record({ kind: fc.constant('pass' as const), ms: ms(8_000) }),
  fc.record({ kind: fc.constant('leaderless' as const), ms: ms(5_000) }),
  fc.record({ kind: fc.constant('setWall' as const), ms: fc.double({ min: -90, max: 90, noNaN: true }) }),
  fc.record({
    kind: fc.constant('renew' as const),
    toMs: ms(80),
    backMs: ms(80),
    ttlMs: fc.integer({ min: 100, max: 20_000 }),
  }),
)
const rate = fc.constantFrom(0.995, 0.998, 1, 1.002, 1.005)

t.test(
  'clocks within the assumed drift cause no warning, no false suspension and no use past expiry',
  async () => {
    fc.assert(
      fc.property(fc.array(step, { minLength: 5, maxLength: 60 }), rate, rate, (steps, own, cluster) => {
        const world = new World()
        world.ownRate = own
        world.clusterRate = cluster
        let grant = world.renew(10_000)
        let over = false
        for (const one of steps) {
          if (one.kind === 'renew') {
            grant = world.renew(one.ttlMs, one.toMs, one.backMs)
            over = false
          } else world[one.kind](one.ms)
          const leftMs: number = over ? Math.min(0, world.leftMs(grant)) : world.leftMs(grant)
          if (leftMs >= 1 && world.clusterMs >= grant.endMs) throw new Error(`${leftMs} ms left after the end`)
          if (leftMs < 1 && !over && world.timeline.suspended(grant.mark, grant.validityMs))
            throw new Error('suspended')
          over = leftMs < 1
        }
        return world.warnings.length === 0 && world.pace.drift < 0.025
      }),
      { numRuns: 1_500 },
    )
  },
)

t.test(
  'after a clock rate change and two renewals, no grant is used past its expiry',
  async () => {
    fc.assert(
      fc.property(
        fc.double({ min: 0.915, max: 1.085, noNaN: true }),
        rate,
        fc.integer({ min: 3_000, max: 60_000 }),
        fc.double({ min: 0, max: 0.002, noNaN: true }),
        (own, cluster, ttlMs, way) => {
          const world = new World()
          world.clusterRate = cluster
          for (let i = 0; i < 5; i++) {
            world.renew(ttlMs)
            world.pass(ttlMs / 2)
          }
          world.ownRate = own
          for (let i = 0; i < 2; i++) {
            world.renew(ttlMs, ttlMs * way, ttlMs * way)
            world.pass(ttlMs / 2)
          }
          return world.sparedMs(world.renew(ttlMs, ttlMs * way, ttlMs * way)) >= 0
        },
      ),
      { numRuns: 1_000 },
    )
  },
)
