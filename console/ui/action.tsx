/**
 * Actions that change the cluster, each confirmed by typing its target's name.
 *
 * Invariant: the request is the one that the user saw when the dialog opened. The dialog lives outside the view, so
 * live updates can neither close it nor change its target. Navigation closes it.
 */
import type { ComponentChildren, JSX } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { ApiError } from '../api/request.js'
import { refreshAll } from '../api/use-poll.js'
import { formatDuration, visible } from './format.js'
import { Notice } from './notice.js'
import { Text } from './text.js'

const OUTCOME_VISIBLE_MS = { good: 6_000, warn: 20_000, bad: 20_000 }

export interface ActionProps {
  /** The button's text, a verb: "Revoke". */
  readonly label: string
  /** The dialog's question, if the label and name do not form one. */
  readonly title?: string
  /** What the user must type. */
  readonly name: string
  /** What will happen. */
  readonly children: ComponentChildren
  /** Shown afterward: "Revoked the lease." */
  readonly done: ComponentChildren
  /** Returns a warning to show instead of `done`, if the response shows that the goal was not reached. */
  readonly warning?: (response: unknown) => string | null
  /** If given, the user chooses one. */
  readonly durations?: { readonly choicesMs: readonly number[]; readonly defaultMs: number }
  /** Sends the request. `idempotencyKey` stays the same if the user retries after an unknown outcome. */
  readonly run: (options: { durationMs: number; idempotencyKey: string }) => Promise<unknown>
}

interface Outcome {
  readonly tone: keyof typeof OUTCOME_VISIBLE_MS
  readonly message: ComponentChildren
}

let open: (action: ActionProps) => void = () => {}

/** A button that opens the confirmation. Render it only if the caller's roles allow the action. */
export function Action(props: ActionProps): JSX.Element {
  return (
    <button type="button" aria-label={`${props.label} ${visible(props.name)}`} onClick={() => open(props)}>
      {props.label}
    </button>
  )
}

/** Holds the open confirmation and the message about the last action. The page has one. */
export function ActionHost(): JSX.Element {
  const [action, setAction] = useState<ActionProps | null>(null)
  const [outcome, setOutcome] = useState<Outcome | null>(null)
  open = setAction
  useEffect(() => {
    const timer = setTimeout(() => setOutcome(null), OUTCOME_VISIBLE_MS[outcome?.tone ?? 'good'])
    return () => clearTimeout(timer)
  }, [outcome])
  return (
    <>
      {action !== null && <Confirmation action={action} onOutcome={setOutcome} onClose={() => setAction(null)} />}
      <div class="toast" aria-live="polite">
        {outcome !== null && <Notice tone={outcome.tone}>{outcome.message}</Notice>}
      </div>
    </>
  )
}

interface ConfirmationProps {
  readonly action: ActionProps
  readonly onOutcome: (outcome: Outcome) => void
  readonly onClose: () => void
}

const newKey = (): string => crypto.getRandomValues(new Uint32Array(4)).join('-')

function Confirmation({ action, onOutcome, onClose }: ConfirmationProps): JSX.Element {
  const { label, name, durations } = action
  const dialog = useRef<HTMLDialogElement>(null)
  const key = useRef(newKey())
  const [typed, setTyped] = useState('')
  const [durationMs, setDurationMs] = useState(durations?.defaultMs ?? 0)
  const [running, setRunning] = useState(false)
  const [problem, setProblem] = useState<string | null>(null)
  useLayoutEffect(() => {
    const close = (): void => dialog.current?.close()
    dialog.current?.showModal()
    addEventListener('hashchange', close)
    return () => removeEventListener('hashchange', close)
  }, [])
  const confirmed = typed.trim() === visible(name).trim()
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault()
    if (!confirmed || running) return
    setRunning(true)
    try {
      const response = await action.run({ durationMs, idempotencyKey: `${key.current}-${durationMs}` })
      const warning = action.warning?.(response) ?? null
      onOutcome(warning === null ? { tone: 'good', message: action.done } : { tone: 'warn', message: warning })
      dialog.current?.close()
    } catch (error) {
      const unknown = error instanceof ApiError && error.mayHaveExecuted
      if (!unknown) key.current = newKey()
      const message = `${unknown ? 'It may or may not have happened' : 'Failed'}: ${visible((error as Error).message)}`
      // Closing the dialog does not cancel the request, and must not hide its failure.
      if (dialog.current?.open) setProblem(message)
      else onOutcome({ tone: 'bad', message: `${label} ${visible(name)}. ${message}` })
    }
    setRunning(false)
    refreshAll()
  }
  return (
    <dialog ref={dialog} aria-labelledby="action-title" onClose={onClose}>
      <form onSubmit={submit}>
        <h2 id="action-title">
          {action.title ?? (
            <>
              {label} <Text>{name}</Text>?
            </>
          )}
        </h2>
        <p>{action.children}</p>
        <label class="field">
          <span>
            Type <Text>{name}</Text> to confirm
          </span>
          <input
            autocomplete="off"
            autocapitalize="off"
            spellcheck={false}
            onInput={({ currentTarget }) => setTyped(currentTarget.value)}
          />
        </label>
        {durations !== undefined && (
          <label class="field">
            <span>Duration</span>
            <select value={durationMs} onChange={({ currentTarget }) => setDurationMs(Number(currentTarget.value))}>
              {durations.choicesMs.map((ms) => (
                <option key={ms} value={ms}>
                  {formatDuration(ms)}
                </option>
              ))}
            </select>
          </label>
        )}
        {problem !== null && <Notice tone="bad">{problem}</Notice>}
        <div class="actions">
          <button type="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button type="submit" class="danger" disabled={!confirmed || running}>
            {label}
          </button>
        </div>
      </form>
    </dialog>
  )
}
