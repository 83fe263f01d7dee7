/**
 * Reports a file error once, and only when two consecutive reloads find it. A file may be half written, or only one of
 * a pair may have been replaced so far.
 */
export class ErrorDebounce {
  #previous = ''
  #reported = ''

  /** Call after each reload, with the error message, or '' if there was none. */
  isNews(fault: string): boolean {
    const lasting = fault === this.#previous
    this.#previous = fault
    if (!lasting || fault === this.#reported) return false
    this.#reported = fault
    return fault !== ''
  }
}
