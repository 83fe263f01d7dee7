import { historySeq } from '@leasehold/protocol'
import t from '#tap'
import type { Outcome, RecordedRequest } from '../kill/history.js'
import { checkChaos, compareHistories } from './checker.js'
import { type ChaosHistory, type ChaosRead, PREFIX } from './history.js'

const NONE = new Map()

function request(
  op: RecordedRequest['op'],
  name: string,
  holder: string,
  atMs: number,
  outcome: Outcome | null,
  token = 0,
): RecordedRequest {
  return {
    op,
    name,
    holder,
    token: token === 0 ? null : token,
    to: null,
    firstSentMs: atMs,
    sentMs: atMs,
    answeredMs: outcome === null ? null : atMs + 1,
    outcome,
  }
}
const granted = (token: number): Outcome => ({ kind: 'granted', token, remainingMs: 1_000 })
const held: Outcome = { kind: 'rejected', code: 'LEASE_HELD' }
const read = (name: string, holder: string | null, token: number | null, atMs: number): ChaosRead => ({
  name,
  holder,
  token,
  sentMs: atMs,
  answeredMs: atMs + 1,
})

/** Violations of the two models. These histories have no events, so other violations are filtered out. */
function modelViolations(requests: readonly RecordedRequest[], reads: readonly ChaosRead[] = []): string[] {
  const history: ChaosHistory = { requests, reads }
  return checkChaos(history, NONE).violations.filter((line) => /^(lease|register)/.test(line))
}

const LEASE = 'chaos/lease/all/shared-0'
const REGISTER = 'chaos/register/0'

t.test('a correct history passes both models', async (t) => {
  const all = [
    request('acquire', LEASE, 'a', 0, granted(1)),
    request('acquire', LEASE, 'b', 10, held),
    request('renew', LEASE, 'a', 20, granted(1), 1),
    request('release', LEASE, 'a', 30, { kind: 'ended' }, 1),
    request('acquire', LEASE, 'b', 40, granted(2)),
    request('acquire', REGISTER, 'a', 50, granted(3)),
    request('release', REGISTER, 'a', 60, null, 3),
    request('acquire', REGISTER, 'b', 70, granted(4)),
  ]
  t.same(modelViolations(all, [read(LEASE, 'b', 2, 45), read(REGISTER, 'b', 4, 80)]), [])
})

t.test('detects two holders', async (t) => {
  t.match(
    modelViolations([request('acquire', LEASE, 'a', 0, granted(1)), request('acquire', LEASE, 'b', 10, granted(2))]),
    ['lease: not linearizable'],
  )
})

t.test('detects a stale read of a lease or a register', async (t) => {
  const acquired = (name: string) => [request('acquire', name, 'a', 0, granted(1))]
  t.match(modelViolations(acquired(LEASE), [read(LEASE, null, null, 10)]), ['lease: not linearizable'])
  t.match(modelViolations(acquired(REGISTER), [read(REGISTER, null, null, 10)]), ['register: not linearizable'])
})

t.test('detects the loss of an acknowledged grant', async (t) => {
  const all = [request('acquire', REGISTER, 'a', 0, granted(1)), request('acquire', REGISTER, 'b', 10, granted(2))]
  t.match(modelViolations(all), ['register: not linearizable'])
})

t.test('a request with an unknown outcome may take effect late or never', async (t) => {
  const all = [
    request('acquire', REGISTER, 'a', 0, null),
    request('acquire', REGISTER, 'b', 10, granted(2)),
    request('release', REGISTER, 'b', 20, { kind: 'ended' }, 2),
  ]
  t.same(modelViolations(all, [read(REGISTER, 'a', 3, 30)]), [])
  t.same(modelViolations(all, [read(REGISTER, null, null, 30)]), [])
  t.match(modelViolations(all, [read(REGISTER, 'b', 2, 30)]), ['register: not linearizable'])
})

t.test('detects event histories that differ or are missing', async (t) => {
  const event = (seq: number, hash: string) => ({ seq: historySeq(seq), hash })
  const differ = (...histories: [string, ReturnType<typeof event>[]][]) => compareHistories(new Map(histories))
  t.same(differ(), ['history: no events'])
  t.match(differ(['n1', [event(1, 'a')]], ['n2', [event(1, 'b')]]), [/^history: event 1 of n2 differs/])
  t.match(differ(['n1', [event(1, 'a')]], ['n2', [event(1, 'a'), event(2, 'b')]]), [
    /^history: n2 has 2 events, n1 has 1/,
  ])
})

t.test('transfers of contended leases are checked against the lease model', async (t) => {
  const name = `${PREFIX.contended}0`
  const transferred: RecordedRequest[] = [
    request('acquire', name, 'a', 0, { kind: 'granted', token: 5, remainingMs: 1_500 }),
    { ...request('transfer', name, 'a', 10, { kind: 'ended' }, 5), to: 'b' },
  ]
  const check = (more: readonly RecordedRequest[]) =>
    checkChaos({ requests: [...transferred, ...more], reads: [] }, NONE).violations
  const staleRenewal = request('renew', name, 'a', 20, { kind: 'granted', token: 5, remainingMs: 1_500 }, 5)
  t.notMatch(check([]).join(), /not linearizable/)
  t.match(check([staleRenewal]).join(), /lease: not linearizable/)
})

t.test('shared leases are checked against their slots, by the model and by what holders rely on', async (t) => {
  const name = `${PREFIX.contended}slots`
  const holds = (token: number, slot: number, slots: number): RecordedRequest => ({
    ...request('acquire', name, `h${token}`, 10 * token, { kind: 'granted', token, remainingMs: 1_500, slot }),
    slots,
  })
  const check = (requests: readonly RecordedRequest[], reads: readonly ChaosRead[] = []) =>
    checkChaos({ requests, reads }, NONE).violations.filter((line) => /^(lease|holders)|relies on/.test(line))
  const two = [holds(1, 0, 2), holds(2, 1, 3)]
  t.same(check(two, [{ ...read(name, 'h1', 1, 50), others: [2] }]), [])
  t.match(check(two, [read(name, 'h1', 1, 50)]), [/while h2 relies on 2/, 'lease: not linearizable'])
  t.match(check([...two, holds(3, 2, 3)]), [/3 holders, but one has slots 2/, 'lease: not linearizable'])
  t.match(check([holds(1, 0, 2), holds(2, 0, 2)]), [/two holders in slot 0/, 'lease: not linearizable'])
})
