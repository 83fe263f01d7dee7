/**
 * The authentication tokens of one endpoint, which all connections to it share. A login costs etcd a bcrypt hash, so
 * the logins of a survey's connections could otherwise keep a small etcd too busy to answer any of them in time.
 *
 * Tokens are kept per node, because a URL may lead to more than one etcd. An etcd does not reject a simple token from
 * another: it waits until its own Raft log has reached the index in the token, which may be never.
 */
const NODES_MAX = 64

/** Resolves with null if etcd has authentication disabled. */
export type Token = Promise<string | null>

export class TokenCache {
  /** Oldest first. */
  readonly #tokens = new Map<string, Token>()

  /** Calls `login` unless the node has a token, or a login in flight. */
  get(node: string, login: () => Token): Token {
    const cached = this.#tokens.get(node)
    if (cached !== undefined) return cached
    const token = login()
    token.catch(() => this.forget(node, token))
    this.#tokens.set(node, token)
    if (this.#tokens.size > NODES_MAX) this.#tokens.delete(this.#tokens.keys().next().value!)
    return token
  }

  /** Does nothing if the token has already been replaced. */
  forget(node: string, token: Token): void {
    if (this.#tokens.get(node) === token) this.#tokens.delete(node)
  }
}
