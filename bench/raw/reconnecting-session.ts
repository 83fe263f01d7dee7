/**
 * A raw session with deadlines that is opened again, at the next of its addresses, whenever it was closed. What is sent meanwhile is late: it must
 * never fail at once, or a load would spin.
 */
import { RawSession } from './session.js'

/** How often it is looked for requests whose time is over. */
const LOOK_MS = 5
const AGAIN_MS = 50

export class Redialed {
  readonly #urls: readonly string[]
  readonly #name: string
  readonly #patienceMs: number
  readonly #timer: NodeJS.Timeout
  #session: RawSession
  #at = 0
  #closed = false
  /** How often the other side closed it. */
  lost = 0

  private constructor(urls: readonly string[], name: string, patienceMs: number, session: RawSession) {
    this.#urls = urls
    this.#name = name
    this.#patienceMs = patienceMs
    this.#session = session
    this.#timer = setInterval(() => this.#session.giveUpLate(), LOOK_MS)
    this.#watch()
  }

  /** The first of `urls` must answer. */
  static async open(urls: readonly string[], name: string, patienceMs: number): Promise<Redialed> {
    return new Redialed(urls, name, patienceMs, await RawSession.open(urls[0]!, name, patienceMs))
  }

  /** To be asked for anew for each request. */
  get session(): RawSession {
    return this.#session
  }

  #watch(): void {
    this.#session.onceClosed(() => {
      if (this.#closed) return
      this.lost++
      void this.#again()
    })
  }

  async #again(): Promise<void> {
    while (!this.#closed) {
      await new Promise((resolve) => setTimeout(resolve, AGAIN_MS))
      const url = this.#urls[++this.#at % this.#urls.length]!
      const session = await RawSession.open(url, this.#name, this.#patienceMs).catch(() => null)
      if (session === null) continue
      this.#session = session
      if (this.#closed) session.close()
      else this.#watch()
      return
    }
  }

  close(): void {
    this.#closed = true
    clearInterval(this.#timer)
    this.#session.close()
  }
}

/** The addresses, beginning with another one for each number. */
export function urlsFrom(urls: readonly string[], number: number): string[] {
  return urls.map((_, i) => urls[(i + number) % urls.length]!)
}
