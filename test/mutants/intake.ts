/** Faults of the front door, and of clients in front of one that is full. */
import type { Mutant } from './mutant.js'

const GATE = ['test/intake/concurrency-limiter.test.ts']
const RECKONING = ['test/http/request-accounting.test.ts']
const CONNECTIONS = ['test/http/connections.test.ts']
const MANNERS = ['test/client/rpc/overload.test.ts']

export const doorFaults: readonly Mutant[] = [
  {
    name: 'door: a queue that never goes down lets in as many as before',
    claim: 'offered more than it can do, it does what it can',
    find: 'if (!few && quickestMs > this.patienceMs) this.#shrink(',
    replace: 'if (!few && quickestMs > 1e6 * this.patienceMs) this.#shrink(',
    tests: GATE,
  },
  {
    name: 'door: once closed it stays as narrow',
    claim: 'it is itself again seconds after the load has gone',
    find: 'this.limit = Math.min(this.limit * (atEase ? GATE.growthMax : GATE.growth), GATE.inFlightMax)',
    replace: 'this.limit = Math.min(this.limit * (atEase ? 1 : GATE.growth), GATE.inFlightMax)',
    tests: GATE,
  },
  {
    name: 'door: a pause counts as time in which hardly anything was finished',
    claim: 'a burst after a pause is let in, whatever the burst before came to',
    find: 'if (this.inFlight > 0) return\n    const idleMs',
    replace: 'if (this.inFlight >= 0) return\n    const idleMs',
    tests: GATE,
  },
  {
    name: 'door: the way to far members counts as a queue',
    claim: 'far members are no queue',
    find: 'GATE.patienceMs + 2 * (this.#usualMs + stillMs)',
    replace: 'GATE.patienceMs + 0 * (this.#usualMs + stillMs)',
    tests: GATE,
  },
  {
    name: 'door: whoever asks for most has most',
    claim: 'who asks for a hundred times his share takes little from the others',
    find: 'if (this.inFlight + party.inFlight < room) return null\n    const matters = criticality !== CRITICALITY.sheddable',
    replace: 'if (this.inFlight < room) return null\n    const matters = room < 0',
    tests: GATE,
  },
  {
    name: 'door: a change is over when its frame is read',
    claim: 'a change took as long as the log took, whatever else came in its frame',
    find: 'else this.#nowMs = 0',
    replace: 'else this.#nowMs += 0',
    tests: ['test/session/session.test.ts'],
  },
  {
    name: 'door: whose connection is gone is counted when it came alone',
    claim: 'what came and what became of it add up',
    find: 'request.unit.gone = true\n      closeUnit(this.#context, request, 0)',
    replace: 'request.unit.gone = true',
    tests: RECKONING,
  },
  {
    name: 'door: a full house keeps probes out',
    claim: 'a full member says that it lives, and to all others that there is no room',
    find: 'if (!this.isOver(request) || request.routeOptions.config.vital === true) return',
    replace: 'if (!this.isOver(request)) return',
    tests: CONNECTIONS,
  },
  {
    name: 'door: a refused handshake keeps its connection',
    claim: 'a handshake that is refused leaves no connection behind, whoever refuses it',
    find: 'if (isWebSocket(request.raw)) reply.raw.once(',
    replace: 'if (!isWebSocket(request.raw)) reply.raw.once(',
    tests: CONNECTIONS,
  },
  {
    name: 'door: a client asks on, however much is refused',
    claim: 'a client whose requests are mostly refused holds back, and is itself again within seconds',
    find: 'if (share <= 0 || this.#draw',
    replace: 'if (share <= 1 || this.#draw',
    tests: MANNERS,
  },
  {
    name: 'door: renewals hide the queue that they pass',
    claim: 'renewals that pass a queue do not hide it',
    find: 'if (renewal) return\n    if (tookMs',
    replace: 'if (renewal && tookMs < 0) return\n    if (tookMs',
    tests: ['test/intake/concurrency-limiter.test.ts'],
  },
  {
    name: 'door: who is held back keeps the loop from turning',
    claim: 'who is held back hears it in the next turn of the loop, by an error that costs no stack trace',
    find: 'this.#clocks.soon(this.#fail)',
    replace: 'queueMicrotask(this.#clocks && this.#fail)',
    tests: MANNERS,
  },
  {
    name: 'door: refusals alone keep it strict',
    claim: 'the largest client has all that he asks for again, once the member has room',
    find: 'GATE.pressedExcess && !this.#leisure.ample',
    replace: 'GATE.pressedExcess',
    tests: GATE,
  },
  {
    name: 'door: who asks in bursts holds back for ever',
    claim: 'so is a client that asks in bursts',
    find: 'if (calmMs >= CALM_MS) return 0',
    replace: 'if (calmMs < -CALM_MS) return 0',
    tests: MANNERS,
  },
  {
    name: 'door: all come back at the moment that they were told',
    claim: 'a thousand who are refused together, with the same hint, do not come back together',
    find: 'return hintMs + jitter(client, request, attempt) * Math.min(',
    replace: 'return hintMs + 0 * jitter(client, request, attempt) * Math.min(',
    tests: MANNERS,
  },
  {
    name: 'door: a cache asks for each who asks it',
    claim: 'a thousand who begin at the same moment ask once, each with a signal and a time of his own',
    find: 'const flight = this.#flights.get(key) ?? this.#begin(key, options)',
    replace: 'const flight = this.#begin(key, options)',
    tests: ['test/client/caches.test.ts'],
  },
]
