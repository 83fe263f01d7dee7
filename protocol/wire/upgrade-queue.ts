/**
 * What both sides agree on for the time when more clients want a session than a member can open at once. A client whose handshake has this header is told to wait
 * (102 Processing), more than once where it lasts; without such a word it may take the member for dead.
 */
export const LINE_HEADER = 'leasehold-line'

/** Over TLS such a client offers this protocol beside HTTP (ALPN). No member chooses it: it tells who wants a session before the handshake is paid for. */
export const LINE_PROTOCOL = 'leasehold-line'

/** After a word, the client waits for so long for the next one, or for its session. */
export const LINE_WORD_MS = 15_000

/** A client that has nowhere else to go waits for so long for the first word: nobody can speak to it in the system's queue, or before its handshake. */
export const LINE_FIRST_WORD_MS = 60_000
