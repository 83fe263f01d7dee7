/**
 * A bounded string interner. Every decoded command has its own copy of its holder and principal, but a million leases
 * held by ten services need only ten strings. The table is cleared when full, which only loses sharing. If the hit rate
 * is low, interning is bypassed for a while.
 */
const INTERNED_MAX = 2_048
const BYPASS_CALLS = 32_768

export class Interner {
  readonly #strings = new Map<string, string>()
  #hits = 0
  #bypassLeft = 0

  intern(text: string): string {
    if (this.#bypassLeft > 0) {
      this.#bypassLeft--
      return text
    }
    const shared = this.#strings.get(text)
    if (shared !== undefined) {
      this.#hits++
      return shared
    }
    if (this.#strings.size >= INTERNED_MAX) {
      if (this.#hits < INTERNED_MAX) this.#bypassLeft = BYPASS_CALLS
      this.#hits = 0
      this.#strings.clear()
    }
    this.#strings.set(text, text)
    return text
  }
}
