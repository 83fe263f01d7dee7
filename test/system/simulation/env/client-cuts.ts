/** The partitions between clients and members. A stand-in loses its messages, and a shipped client's are delayed. */

export type Direction = 'toMember' | 'toClient'

export class ClientCuts {
  /** Called whenever a partition ends. */
  readonly onHealed = new Set<() => void>()
  readonly #cuts = new Set<{ readonly client: string; readonly member: string; readonly only: Direction | null }>()

  /** Returns an undo function. */
  cut(client: string, member: string, direction: Direction | 'both'): () => void {
    const cut = { client, member, only: direction === 'both' ? null : direction }
    this.#cuts.add(cut)
    return () => {
      this.#cuts.delete(cut)
      for (const listener of [...this.onHealed]) listener()
    }
  }

  canSend(client: string, member: string, direction: Direction): boolean {
    for (const cut of this.#cuts)
      if (cut.client === client && cut.member === member && (cut.only ?? direction) === direction) return false
    return true
  }
}
