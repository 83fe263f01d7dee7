/** A file may be half written, and one of two changed already: only a fault that is found a second time is told, once. */
export class ErrorDebounce {
  #found = ''
  #told = ''

  /** `fault`: what is wrong at this look; empty where nothing is. */
  isNews(fault: string): boolean {
    const lasting = fault === this.#found
    this.#found = fault
    if (!lasting || fault === this.#told) return false
    this.#told = fault
    return fault !== ''
  }
}
