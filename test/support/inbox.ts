import { type ClientCommand, QUEUED, type Reply } from '@leasehold/protocol'
import type { Recipient, Replica } from '@leasehold/server/replica'

const NEVER = Number.POSITIVE_INFINITY

/** A `Recipient` that records replies and resolves a promise for each request. */
export class Inbox implements Recipient {
  readonly replies: { readonly id: number; readonly attempt: number; readonly reply: Reply }[] = []
  flushes = 0
  #nextId = 1
  readonly #first = new Map<number, (reply: Reply) => void>()
  readonly #last = new Map<number, (reply: Reply) => void>()

  reply(id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    const reply = { code, fields }
    this.replies.push({ id, attempt, reply })
    this.#first.get(id)?.(reply)
    if (code !== QUEUED) this.#last.get(id)?.(reply)
  }
  flush(): void {
    this.flushes++
  }

  submit(replica: Replica, command: ClientCommand, attempt = 1, deadlineMs = NEVER) {
    const id = this.#nextId++
    const first = new Promise<Reply>((resolve) => this.#first.set(id, resolve))
    const last = new Promise<Reply>((resolve) => this.#last.set(id, resolve))
    replica.submit(command, this, id, attempt, deadlineMs)
    return { id, first, last }
  }
}
