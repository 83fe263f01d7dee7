/** Browser storage. Browsers that block site data throw on any access; a value then lasts until the page is reloaded. */

type Area = 'localStorage' | 'sessionStorage'

export function readStored(area: Area, key: string): string | null {
  try {
    return window[area].getItem(`leasehold.${key}`)
  } catch {
    return null
  }
}

/** Null removes the value. */
export function store(area: Area, key: string, value: string | null): void {
  try {
    if (value === null) window[area].removeItem(`leasehold.${key}`)
    else window[area].setItem(`leasehold.${key}`, value)
  } catch {
    // The caller also keeps the value in memory.
  }
}
