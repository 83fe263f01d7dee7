/** The date that a member derives from its own clock and its peers' reports. */
import type { Configuration } from '@leasehold/protocol'
import { DATE_LIMITS as L, MemberClocks } from '#server/replica/time/member-clocks.js'
import t from '#tap'
import { RecordingTelemetry } from '../../../support/real.js'

const DAY_MS = 86_400_000
const YEAR_MS = 365 * DAY_MS

function configurationOf(...voters: string[]): Configuration {
  return { voters, outgoing: [], learners: [], addresses: Object.fromEntries(voters.map((peer) => [peer, ''])) }
}

/** The member `a` of three. Times are given and returned as their difference from the true time. */
class Member {
  readonly telemetry = new RecordingTelemetry()
  readonly clocks: MemberClocks
  configuration = configurationOf('a@1', 'b@1', 'c@1')
  errorMs: number
  #nowMs = 0

  constructor(errorMs = 0, ...peers: number[]) {
    this.errorMs = errorMs
    const clock = { monotonicMs: () => this.#nowMs, wallMs: () => this.#trueMs + this.errorMs }
    this.clocks = new MemberClocks('a@1', clock, this.telemetry)
    for (const [at, peerErrorMs] of peers.entries()) this.hear(`${'bcde'[at]}@1`, peerErrorMs)
  }

  get #trueMs(): number {
    return Date.UTC(2026, 0, 1) + this.#nowMs
  }

  get events(): string[] {
    return this.telemetry.logs.map(({ event }) => event)
  }

  hear(peer: string, errorMs: number): void {
    this.clocks.record(peer, this.#trueMs + errorMs)
  }

  after(ms: number): this {
    this.#nowMs += ms
    this.clocks.check(this.configuration)
    return this
  }

  date(floorMs?: number): number | null {
    const dateMs = this.clocks.dateMs(floorMs === undefined ? null : this.#trueMs + floorMs)
    return dateMs === null ? null : dateMs - this.#trueMs
  }
}

for (const wrong of [YEAR_MS, -YEAR_MS]) {
  t.test(`one clock that is ${wrong > 0 ? 'ahead' : 'behind'} changes nothing`, async (t) => {
    for (const member of [new Member(wrong, 0, 0), new Member(0, wrong, 0), new Member(wrong, 0, 0, 0)])
      t.same(
        [member.date(), member.after(DAY_MS).date()],
        [0, 0],
        'among three or more, also once the peers are silent',
      )
    t.equal(new Member(wrong, wrong, 0, 0, 0).date(), 0, 'nor do two of five')

    for (const member of [new Member(wrong, 0), new Member(0, wrong)])
      t.same([member.date(), member.date(-DAY_MS), member.date(500)], [null, 0, 0], 'of two, the floor decides')
    const pair = new Member(0, 0)
    pair.errorMs = wrong
    t.equal(pair.after(1_000).date(), 0, 'or the one that has not jumped')

    const alone = new Member(wrong)
    t.same([alone.date(), alone.date(0), alone.after(L.loneMs).date(0)], [null, null, null], 'alone, it is not used')
  })

  t.test('a wrong clock is not remembered, and does not count twice', async (t) => {
    const member = new Member(0, wrong, 0).after(L.silentMs)
    member.hear('c@1', wrong)
    t.equal(member.date(), 0, 'its silent member may have corrected it')

    const replaced = new Member(0, wrong, 0)
    replaced.hear('b@2', wrong)
    replaced.hear('a@2', wrong)
    t.equal(replaced.date(), 0, 'a member with two directories has one clock')
  })
}

t.test('the local clock is used if it is close to the median', async (t) => {
  const dates = [new Member(0, -30, -20), new Member(0, -30), new Member(30_000, 0), new Member(0, 30_000)]
  t.same(
    dates.map((member) => member.date()),
    [0, 0, 0, 0],
  )
})

t.test('a member without peers uses its clock if it is plausible, or has no others to wait for', async (t) => {
  const member = new Member()
  t.same([member.date(), member.date(-DAY_MS), member.date(-2 * DAY_MS)], [null, 0, null])
  t.same([member.after(L.loneMs).date(), member.date(-2 * DAY_MS)], [0, 0])

  const first = new Member()
  first.clocks.onLeading(first.configuration)
  t.equal(first.date(), null)
  first.clocks.onLeading(configurationOf('a@1'))
  t.equal(first.after(1_000).date(), 0, 'also while the next members join')
})

t.test('the clocks of removed members are forgotten', async (t) => {
  const member = new Member(DAY_MS, 0, 0)
  member.configuration = configurationOf('a@1')
  member.clocks.onLeading(member.configuration)
  t.equal(member.after(L.silentMs).date(), DAY_MS)
})

t.test('delayed reports do not move the date back, but clocks that were set back do', async (t) => {
  const member = new Member(0, 0, 0).after(30_000)
  for (const peer of ['b@1', 'c@1']) member.hear(peer, -29_000)
  t.equal(member.date(), 0)
  for (const peer of ['b@1', 'c@1']) member.hear(peer, -40_000)
  t.equal(member.date(), -40_000)
  member.after(DAY_MS)
  for (const peer of ['b@1', 'c@1']) {
    member.clocks.onLinkUp(peer)
    member.hear(peer, -50_000)
  }
  t.equal(member.date(), -50_000, 'also while their members were down')
})

t.test('a clock that differs, and a date that jumps, are each logged once and shown in a gauge', async (t) => {
  const gaugesOf = ({ telemetry: { gauges } }: Member) => [
    gauges.get('clock_offset_seconds'),
    gauges.get('date_jump_seconds'),
  ]
  const member = new Member(0, 0, 0).after(1_000)
  member.errorMs = -90_000
  t.same(gaugesOf(member.after(1_000).after(1_000)), [-90, 0])
  t.same(member.events, ['clock differs from the other members'])
  t.same(gaugesOf(new Member(90_000, 0).after(1_000)), [90, 0], 'also if there is no median')

  const single = new Member()
  single.clocks.onLeading(configurationOf('a@1'))
  single.after(1_000).errorMs = 90_000
  t.same(gaugesOf(single.after(1_000).after(1_000)), [0, 90])
  t.same([gaugesOf(single.after(L.jumpShownMs)), single.events], [[0, 0], ['date jumped']])
})
