/**
 * Reports a file error once, and only when two consecutive reloads find it. A file may be half written, or only one of
 * a pair may have been replaced so far.
 */
export class ErrorDebounce {
  #previous = ''
  #reported = ''

  /** Call after each reload, with the error message, or '' if there was none. */
  shouldReport(error: string): boolean {
    const repeated = error === this.#previous
    this.#previous = error
    if (!repeated || error === this.#reported) return false
    this.#reported = error
    return error !== ''
  }
}
