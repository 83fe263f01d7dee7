/** Light and dark mode. The system's setting applies until the user chooses the other one. */
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { readStored, store } from '../api/storage.js'
import { Icon } from '../ui/icon.js'

const systemIsDark = matchMedia('(prefers-color-scheme: dark)')
const listeners = new Set<(isDark: boolean) => void>()
let choice = readStored('localStorage', 'theme')

const isDark = (): boolean => (choice === null ? systemIsDark.matches : choice === 'dark')

function apply(): void {
  document.documentElement.dataset.theme = isDark() ? 'dark' : 'light'
  for (const listener of listeners) listener(isDark())
}
apply()
systemIsDark.addEventListener('change', apply)

function toggle(): void {
  const other = isDark() ? 'light' : 'dark'
  choice = isDark() === systemIsDark.matches ? other : null
  apply()
  store('localStorage', 'theme', choice)
}

/** Whether dark mode is on. A canvas must be redrawn when this changes. */
export function useIsDark(): boolean {
  const [dark, setDark] = useState(isDark)
  useEffect(() => {
    listeners.add(setDark)
    return () => void listeners.delete(setDark)
  }, [])
  return dark
}

export function ThemeButton(): JSX.Element {
  const dark = useIsDark()
  const label = `Switch to ${dark ? 'light' : 'dark'} mode`
  return (
    <button type="button" class="icon-button" aria-label={label} title={label} onClick={toggle}>
      <Icon name={dark ? 'sun' : 'moon'} />
    </button>
  )
}
