import { answerAsFormed, type Facts, formCluster, PeerListener, TcpTransport, VERSIONS } from '@leasehold/server/peers'
import t, { type Test } from 'tap'
import { Remembered, realClock, realRandom } from '../support/real.js'
import { until } from '../support/until.js'
import { Recorder } from './compliance.js'

const utf8 = (text: string) => new TextEncoder().encode(text)

/** One member, whose directory and port survive its crashes. */
class Founder {
  readonly id: string
  readonly telemetry = new Remembered()
  directoryId: string
  written: Facts | null = null
  /** Runs just before the directory becomes durable. */
  beforeWrite: () => Promise<void> = async () => {}
  door: PeerListener
  port = 0
  #stop = new AbortController()

  constructor(id: string) {
    this.id = id
    this.directoryId = `d${id}`
    this.door = this.#newListener()
  }
  get peer(): string {
    return `${this.id}@${this.directoryId}`
  }
  /** Opens the listener to learn its port. Queries are rejected until the bootstrap starts. */
  async reserve(): Promise<void> {
    await this.door.open()
    this.port = this.door.port
  }
  form(all: readonly Founder[]): Promise<Facts> {
    return formCluster({
      door: this.door,
      self: this.peer,
      members: new Map(all.map(({ id, port }) => [id, `127.0.0.1:${port}`])),
      found: (peers) => ({ clusterId: `cluster of ${this.peer}`, founding: utf8(peers.join()) }),
      write: async (facts) => {
        await this.beforeWrite()
        this.written = facts
      },
      signal: this.#stop.signal,
    })
  }
  async crash(): Promise<void> {
    this.#stop.abort()
    await this.door.close()
    this.#stop = new AbortController()
    this.door = this.#newListener()
  }
  #newListener(): PeerListener {
    return new PeerListener({
      listen: { host: '127.0.0.1', port: this.port },
      clock: realClock,
      telemetry: this.telemetry,
    })
  }
}

async function founders(t: Test, count: number): Promise<Founder[]> {
  const all = Array.from({ length: count }, (_, i) => new Founder(`n${i + 1}`))
  for (const one of all) await one.reserve()
  t.teardown(() => Promise.all(all.map(({ door }) => door.close())))
  return all
}

t.test('three empty directories bootstrap one cluster with the same first entry, even if one starts late', async (t) => {
  const all = await founders(t, 3)
  const early = [all[2]!, all[0]!].map((one) => one.form(all))
  await new Promise((resolve) => setTimeout(resolve, 300))
  t.same(
    all.map(({ written }) => written),
    [null, null, null],
    'two of three members do not bootstrap',
  )
  const formed = await Promise.all([...early, all[1]!.form(all)])
  const peers = ['n1@dn1', 'n2@dn2', 'n3@dn3']
  const expected = { clusterId: 'cluster of n1@dn1', founding: utf8(peers.join()), names: peers }
  for (const facts of [...formed, ...all.map(({ written }) => written!)]) {
    t.same({ ...facts, founding: Uint8Array.from(facts.founding!) }, expected)
  }
  t.same(
    all.flatMap(({ telemetry }) => telemetry.logs.filter(({ level }) => level === 'warn')),
    [],
  )
})

t.test(
  'a member that crashes before its directory is durable joins after a restart, even without the founder',
  async (t) => {
    const all = await founders(t, 3)
    const [one, two, three] = all as [Founder, Founder, Founder]
    let reached = false
    three.beforeWrite = () => {
      reached = true
      return new Promise(() => {})
    }
    three.form(all).catch(() => {})
    await Promise.all([one.form(all), two.form(all)])
    await until(() => reached)
    await three.crash()
    await one.crash()
    three.beforeWrite = async () => {}
    t.equal((await three.form(all)).clusterId, 'cluster of n1@dn1')
    t.same(three.written, two.written)
  },
)

t.test('a wiped member logs that the cluster does not include it, and joins once it is added', async (t) => {
  const all = await founders(t, 3)
  const [one, two, three] = all as [Founder, Founder, Founder]
  await Promise.all(all.map((each) => each.form(all)))
  await one.crash()
  one.directoryId = 'wiped'
  one.written = null
  const facts = two.written!
  const joining = one.form(all)
  await until(() => one.telemetry.logs.some(({ event }) => event === 'waiting to form'))
  const { fields } = one.telemetry.logs.find(({ event }) => event === 'waiting to form')!
  t.match(fields, {
    reason: /belongs to the cluster cluster of n1@dn1, which does not include n1@wiped.*leasehold cluster add/,
  })
  t.equal(one.written, null)
  for (const each of [two, three]) {
    each.door.answerAsk = answerAsFormed(each.peer, () => ({
      ...facts,
      names: [...facts.names, 'n1@wiped'],
      founding: null,
    }))
  }
  t.equal((await joining).clusterId, 'cluster of n1@dn1')
  t.equal(one.written!.founding, null)
})

t.test('the bootstrap rejects on abort, and if the directory cannot be written', async (t) => {
  const [one] = (await founders(t, 1)) as [Founder]
  const absent = new Founder('n2')
  absent.port = 1
  const waiting = one.form([one, absent])
  waiting.catch(() => {})
  await one.crash()
  await t.rejects(waiting, { name: 'AbortError' })
  one.beforeWrite = () => Promise.reject(new Error('disk full'))
  await t.rejects(one.form([one]), /disk full/)
})

t.test('after the bootstrap, the same listener accepts links at once', async (t) => {
  const all = await founders(t, 2)
  const formed = await Promise.all(all.map((one) => one.form(all)))
  const transports = all.map((one, i) => {
    const { clusterId } = formed[i]!
    return new TcpTransport({ self: one.peer, clusterId, door: one.door, random: realRandom })
  })
  t.teardown(() => Promise.all(transports.map((transport) => transport.close())))
  for (const transport of transports) {
    await transport.start(new Recorder())
    transport.peers(all.map(({ peer, port }) => ({ peer, address: `127.0.0.1:${port}` })))
  }
  await until(() => transports[0]!.isLinked('n2@dn2') && transports[1]!.isLinked('n1@dn1'))
  t.same(
    transports[0]!.views.map(({ peer, version }) => [peer, version]),
    [['n2@dn2', VERSIONS.max]],
  )
})
