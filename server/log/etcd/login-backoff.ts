/**
 * Spaces out attempts with a password that an endpoint has rejected. Each one costs etcd a bcrypt hash, about 100 ms of
 * CPU. A different password is tried at once, so correcting the file takes effect without a wait.
 */
const PAUSE_MS_MIN = 1_000
const PAUSE_MS_MAX = 15_000

export const WRONG_PASSWORD = /authentication failed/

interface Rejection {
  readonly password: string
  readonly error: Error
  readonly pauseMs: number
  untilMs: number
}

export class LoginBackoff {
  readonly #nowMs: () => number
  #rejection: Rejection | null = null

  constructor(nowMs: () => number = () => performance.now()) {
    this.#nowMs = nowMs
  }

  /** Calls `login`, or during a pause rejects with etcd's last error. */
  async attempt<T>(password: string, login: () => Promise<T>): Promise<T> {
    const last = this.#rejection?.password === password ? this.#rejection : null
    if (last !== null && this.#nowMs() < last.untilMs) throw last.error
    // Other connections wait for the outcome of this attempt.
    if (last !== null) last.untilMs = this.#nowMs() + last.pauseMs
    try {
      const result = await login()
      this.#rejection = null
      return result
    } catch (error) {
      if (!WRONG_PASSWORD.test((error as Error).message)) throw error
      const pauseMs = last === null ? PAUSE_MS_MIN : Math.min(2 * last.pauseMs, PAUSE_MS_MAX)
      this.#rejection = { password, error: error as Error, pauseMs, untilMs: this.#nowMs() + pauseMs }
      throw error
    }
  }
}
