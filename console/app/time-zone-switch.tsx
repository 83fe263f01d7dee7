/** The choice between UTC and the browser's time zone. The browser remembers it. */
import type { JSX } from 'preact'
import { readStored, store } from '../api/storage.js'
import { getTimeZone, setTimeZone, type TimeZone } from '../ui/time-zone.js'

const LOCAL_NAME = new Intl.DateTimeFormat().resolvedOptions().timeZone

if (readStored('localStorage', 'time-zone') === 'utc') setTimeZone('utc')

export function TimeZoneSwitch({ onChange }: { onChange: (zone: TimeZone) => void }): JSX.Element {
  const button = (zone: TimeZone, label: string): JSX.Element => {
    const choose = (): void => {
      setTimeZone(zone)
      store('localStorage', 'time-zone', zone === 'utc' ? zone : null)
      onChange(zone)
    }
    return (
      <button type="button" aria-pressed={zone === getTimeZone()} onClick={choose}>
        {label}
      </button>
    )
  }
  return (
    <fieldset class="time-zone" aria-label="Time zone">
      <span>Times in {getTimeZone() === 'utc' ? 'UTC' : LOCAL_NAME}</span>
      {button('local', 'Local')}
      {button('utc', 'UTC')}
    </fieldset>
  )
}
