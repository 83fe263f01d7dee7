/**
 * The sequential model of a register. `read` returns its value, initially null, and `write` sets it. `cas` takes
 * [from, to] and returns whether it swapped.
 */
import { Exact, textOf } from './exact.js'
import { Complaint, type Model, type Recorded, type Value } from './model.js'

/** Values are stored and compared as JSON strings. */
type Text = string

interface RegisterAct {
  readonly f: 'read' | 'write' | 'cas'
  /** For read: the result, or null if unknown. For write: the new value. For cas: the expected value. */
  readonly a: Text | null
  /** For cas: the new value. */
  readonly to: Text | null
  /** For cas: whether it swapped, or null if unknown. */
  readonly changed: boolean | null
}

/** Only scalars are allowed, because equal objects can have different JSON strings. */
const scalar = (value: Value): Text | Complaint =>
  value !== null && typeof value === 'object' && !(value instanceof Exact)
    ? new Complaint('a register value must be null, true, false, a number or a string')
    : textOf(value)

function read({ f, input, output }: Recorded): RegisterAct | Complaint {
  if (f === 'read') {
    if (input !== null) return new Complaint('a read must be invoked without a value')
    const given = output === null ? null : scalar(output.value)
    return given instanceof Complaint ? given : { f, a: given, to: null, changed: null }
  }
  if (f === 'write') {
    const written = scalar(input)
    if (written instanceof Complaint) return written
    if (output !== null && output.value !== null && textOf(output.value) !== written)
      return new Complaint('a write must return no value, or the value that it wrote')
    return { f, a: written, to: null, changed: null }
  }
  if (!Array.isArray(input) || input.length !== 2) return new Complaint('a cas must be invoked with [from, to]')
  const [from, to] = [scalar(input[0] as Value), scalar(input[1] as Value)]
  if (from instanceof Complaint) return from
  if (to instanceof Complaint) return to
  if (output !== null && typeof output.value !== 'boolean') return new Complaint('a cas must return true or false')
  return { f: 'cas', a: from, to, changed: output === null ? null : (output.value as boolean) }
}

function step(state: Text, { f, a, to, changed }: RegisterAct): readonly Text[] {
  if (f === 'read') return a === null || a === state ? [state] : []
  if (f === 'write') return [a!]
  const fits = a === state
  if (changed === null) return [fits ? to! : state]
  if (changed !== fits) return []
  return [fits ? to! : state]
}

function describe({ f, a, to, changed }: RegisterAct): string {
  if (f === 'read') return a === null ? 'reads, with unknown outcome' : `reads ${a}`
  if (f === 'write') return `writes ${a}`
  if (changed === null) return `changes ${a} to ${to}, with unknown outcome`
  return changed ? `changes ${a} to ${to}` : `does not change ${a} to ${to}, because the value differs`
}

export const register: Model<Text, RegisterAct> = {
  name: 'register',
  functions: ['read', 'write', 'cas'],
  initial: 'null',
  read,
  step,
  observes: ({ f, changed }) => f === 'read' || changed === false,
  forgotten: (act) => (act.f === 'read' ? { ...act, a: null } : { ...act, changed: null }),
  key: (state) => state,
  actKey: ({ f, a, to }) => JSON.stringify([f, a, to]),
  describe,
  describeState: (state) => state,
}
