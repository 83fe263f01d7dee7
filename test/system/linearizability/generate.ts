/**
 * History generators for the checker's own tests. `simulateHistory` runs concurrent processes against a reference
 * object, and applies each operation between its call and its return, so the result is linearizable. `randomHistory`
 * makes up the results.
 */
import { InvalidOperation, type Model, type RecordedOperation, type Value } from './model.js'
import type { Operation } from './operation.js'

/** Returns a number in [0, 1). */
export type Random = () => number

/** Applies an operation and returns its result, or undefined if the operation blocks and must be polled again. */
export type ReferenceObject = (f: string, input: Value, nowMs: number) => Value | undefined
export type ModelRequest = { readonly f: string; readonly input: Value }

export interface HistoryShape {
  readonly operations: number
  readonly processes: number
  readonly unknownShare: number
}

/** An operation as recorded, before a model has parsed it. */
export interface RawOperation extends RecordedOperation {
  readonly process: number
  readonly calledAt: number
  readonly endedAt: number
}

const NEVER = Number.POSITIVE_INFINITY
/** After this many polls, a process abandons a blocked operation, and its outcome is unknown. */
const POLLS_MAX = 40

/** A process is idle (no `request`), waiting (no `result`), or about to return its result. */
interface ProcessState {
  request: ModelRequest | null
  /** How often the current operation was polled without a result. */
  polls: number
  calledAt: number
  result: { readonly value: Value } | null
  process: number
}

export function simulateHistory(
  apply: ReferenceObject,
  nextRequest: (random: Random) => ModelRequest,
  shape: HistoryShape,
  random: Random,
): RawOperation[] {
  const all: RawOperation[] = []
  const idle = (process: number): ProcessState => ({ request: null, polls: 0, calledAt: 0, result: null, process })
  const states = Array.from({ length: shape.processes }, (_, i) => idle(i))
  let [at, called, crashed] = [0, 0, shape.processes]
  const record = (state: ProcessState, endedAt: number): void => {
    const { request, calledAt, result, process } = state
    const output = endedAt === NEVER ? null : result
    all.push({ ...request!, output, process, calledAt, endedAt })
  }
  while (called < shape.operations || states.some(({ request }) => request !== null)) {
    const i = Math.floor(random() * states.length)
    const state = states[i]!
    at++
    if (state.request === null) {
      if (called++ >= shape.operations) continue
      state.request = nextRequest(random)
      state.calledAt = at
    } else if (state.result === null && (random() < shape.unknownShare / 2 || state.polls > POLLS_MAX)) {
      record(state, NEVER)
      states[i] = idle(crashed++)
    } else if (state.result === null) {
      const value = apply(state.request.f, state.request.input, at)
      if (value !== undefined) state.result = { value }
      else state.polls++
    } else if (random() < shape.unknownShare / 2) {
      record(state, NEVER)
      states[i] = idle(crashed++)
    } else {
      record(state, at)
      states[i] = idle(state.process)
    }
  }
  return all
}

/** Parses the operations with `model`. Throws if the model rejects one. */
export function parseAll<State, Action>(
  model: Model<State, Action>,
  raw: readonly RawOperation[],
): Operation<Action>[] {
  return raw.map((operation) => {
    const action = model.parse(operation)
    if (action instanceof InvalidOperation) throw new Error(action.message)
    const { process, calledAt, endedAt } = operation
    return { process, action, calledAt, endedAt, calledMs: calledAt, endedMs: endedAt }
  })
}

/** A correct register. */
export function referenceRegister(): ReferenceObject {
  let value: Value = null
  return (f, input) => {
    if (f === 'read') return value
    if (f === 'write') {
      value = input
      return null
    }
    const [from, to] = input as readonly Value[]
    if (from !== value) return false
    value = to!
    return true
  }
}

/** A correct lease, on the history's clock. */
export function referenceLease(): ReferenceObject {
  let [token, endMs, counter] = [0, 0, 0]
  return (f, input, nowMs) => {
    if (endMs <= nowMs) token = 0
    const args = (input ?? {}) as { readonly token?: number; readonly ttlMs?: number }
    if (f === 'get') return token === 0 ? null : token
    if (f === 'acquire') {
      if (token !== 0) return null
      token = ++counter
      endMs = nowMs + args.ttlMs!
      return token
    }
    if (token === 0 || args.token !== token) return false
    if (f === 'release') token = 0
    else endMs = Math.max(endMs, nowMs + args.ttlMs!)
    return true
  }
}

const pick = <T>(random: Random, items: readonly T[]): T => items[Math.floor(random() * items.length)]!

export function randomRegisterRequest(random: Random): ModelRequest {
  const value = (): Value => pick(random, [null, 1, 2, 3])
  const f = pick(random, ['read', 'read', 'write', 'cas'])
  return { f, input: f === 'read' ? null : f === 'write' ? value() : [value(), value()] }
}

export function randomLeaseRequest(random: Random): ModelRequest {
  const f = pick(random, ['acquire', 'renew', 'release', 'get'])
  const token = 1 + Math.floor(random() * 6)
  const ttlMs = pick(random, [5, 20, 200])
  const input = { acquire: { ttlMs }, renew: { token, ttlMs }, release: { token }, get: null }[f]!
  return { f, input }
}

/** Generates a history with random results. Most such histories are not linearizable. */
export function randomHistory(
  nextRequest: (random: Random) => ModelRequest,
  resultOf: (f: string, random: Random) => Value,
  shape: HistoryShape,
  random: Random,
): RawOperation[] {
  const apply: ReferenceObject = (f) => resultOf(f, random)
  return simulateHistory(apply, nextRequest, shape, random)
}

export function randomRegisterResult(f: string, random: Random): Value {
  if (f === 'write') return null
  return f === 'cas' ? random() < 0.5 : pick(random, [null, 1, 2, 3])
}

export function randomLeaseResult(f: string, random: Random): Value {
  if (f === 'renew' || f === 'release') return random() < 0.5
  return pick(random, [null, 1, 2, 3, 4, 5])
}
