/**
 * The sequential model of a register. `read` returns its value, initially null, and `write` sets it. `cas` takes
 * [from, to] and returns whether it swapped.
 */
import { canonicalText, ExactNumber } from './exact-number.js'
import { InvalidOperation, type Model, type RecordedOperation, type Value } from './model.js'

/** Values are stored and compared as JSON strings. */
type Text = string

interface RegisterAction {
  readonly f: 'read' | 'write' | 'cas'
  /** For read: the result, or null if unknown. For write: the new value. For cas: the expected value. */
  readonly value: Text | null
  /** For cas: the new value. */
  readonly to: Text | null
  /** For cas: whether it swapped, or null if unknown. */
  readonly changed: boolean | null
}

/** Only scalars are allowed, because equal objects can have different JSON strings. */
const scalar = (value: Value): Text | InvalidOperation =>
  value !== null && typeof value === 'object' && !(value instanceof ExactNumber)
    ? new InvalidOperation('a register value must be null, true, false, a number or a string')
    : canonicalText(value)

function parse({ f, input, output }: RecordedOperation): RegisterAction | InvalidOperation {
  if (f === 'read') {
    if (input !== null) return new InvalidOperation('a read must be invoked without a value')
    const result = output === null ? null : scalar(output.value)
    return result instanceof InvalidOperation ? result : { f, value: result, to: null, changed: null }
  }
  if (f === 'write') {
    const written = scalar(input)
    if (written instanceof InvalidOperation) return written
    if (output !== null && output.value !== null && canonicalText(output.value) !== written)
      return new InvalidOperation('a write must return no value, or the value that it wrote')
    return { f, value: written, to: null, changed: null }
  }
  if (!Array.isArray(input) || input.length !== 2) return new InvalidOperation('a cas must be invoked with [from, to]')
  const [from, to] = [scalar(input[0] as Value), scalar(input[1] as Value)]
  if (from instanceof InvalidOperation) return from
  if (to instanceof InvalidOperation) return to
  if (output !== null && typeof output.value !== 'boolean')
    return new InvalidOperation('a cas must return true or false')
  return { f: 'cas', value: from, to, changed: output === null ? null : (output.value as boolean) }
}

function step(state: Text, { f, value, to, changed }: RegisterAction): readonly Text[] {
  if (f === 'read') return value === null || value === state ? [state] : []
  if (f === 'write') return [value!]
  const matches = value === state
  if (changed === null) return [matches ? to! : state]
  if (changed !== matches) return []
  return [matches ? to! : state]
}

function describe({ f, value, to, changed }: RegisterAction): string {
  if (f === 'read') return value === null ? 'reads, with unknown outcome' : `reads ${value}`
  if (f === 'write') return `writes ${value}`
  if (changed === null) return `changes ${value} to ${to}, with unknown outcome`
  return changed ? `changes ${value} to ${to}` : `does not change ${value} to ${to}, because the value differs`
}

export const register: Model<Text, RegisterAction> = {
  name: 'register',
  functions: ['read', 'write', 'cas'],
  initial: 'null',
  parse,
  step,
  isReadOnly: ({ f, changed }) => f === 'read' || changed === false,
  withUnknownOutcome: (action) => (action.f === 'read' ? { ...action, value: null } : { ...action, changed: null }),
  key: (state) => state,
  actionKey: ({ f, value, to }) => JSON.stringify([f, value, to]),
  describe,
  describeState: (state) => state,
}
