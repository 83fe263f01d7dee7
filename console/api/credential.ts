/** The API key or JWT of this tab. It is kept in session storage, so it survives a reload and ends with the tab. */
const KEY = 'leasehold.credential'

let credential = withStorage((storage) => storage.getItem(KEY)) ?? null

export const getCredential = (): string | null => credential

export function setCredential(value: string | null): void {
  credential = value
  withStorage((storage) => (value === null ? storage.removeItem(KEY) : storage.setItem(KEY, value)))
}

/** Browsers that block site data throw on any access. The credential then lasts until the page is reloaded. */
function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(sessionStorage)
  } catch {
    return undefined
  }
}
