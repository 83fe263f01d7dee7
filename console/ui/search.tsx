/** A debounced search field. */

import type { JSX } from 'preact'
import { useEffect, useRef } from 'preact/hooks'

const DEBOUNCE_MS = 200

interface Props {
  readonly label: string
  readonly placeholder?: string
  /** The applied value, normally a URL parameter. */
  readonly value: string | undefined
  readonly onChange: (value: string) => void
}

/** A text field that applies its value shortly after typing stops, or on Enter. The `/` key focuses the first one. */
export function Search({ label, placeholder, value = '', onChange }: Props): JSX.Element {
  const input = useRef<HTMLInputElement>(null)
  const timer = useRef(0)
  const applied = useRef<string | null>(null)
  // Only a change from elsewhere, such as Back, replaces what the user has typed since.
  useEffect(() => {
    if (value !== applied.current) input.current!.value = value
    applied.current = value
  }, [value])
  useEffect(() => {
    const focus = (event: KeyboardEvent): void => {
      if (event.key !== '/' || document.activeElement?.closest('input, select, dialog')) return
      event.preventDefault()
      input.current?.focus()
    }
    addEventListener('keydown', focus)
    return () => {
      removeEventListener('keydown', focus)
      clearTimeout(timer.current)
    }
  }, [])
  const apply = (delayMs: number): void => {
    clearTimeout(timer.current)
    timer.current = setTimeout(() => {
      applied.current = input.current!.value.toWellFormed()
      onChange(applied.current)
    }, delayMs)
  }
  return (
    <input
      ref={input}
      class="search"
      type="search"
      aria-label={label}
      placeholder={placeholder ?? label}
      maxLength={255}
      autocomplete="off"
      autocapitalize="off"
      spellcheck={false}
      onInput={() => apply(DEBOUNCE_MS)}
      onKeyDown={({ key }) => key === 'Enter' && apply(0)}
    />
  )
}
