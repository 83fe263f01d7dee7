/** The API key or JWT of this tab. It is kept in session storage, so it survives a reload and ends with the tab. */
import { readStored, store } from './storage.js'

let credential = readStored('sessionStorage', 'credential')

export const getCredential = (): string | null => credential

export function setCredential(value: string | null): void {
  credential = value
  store('sessionStorage', 'credential', value)
}
