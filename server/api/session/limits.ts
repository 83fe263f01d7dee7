/** Limits of sessions. Bytes are encoded frames in the socket's buffer. */
import { assertRules, LIMITS } from '@leasehold/protocol'
import { SLOW_CLIENT_LIMITS } from '../../ports/index.js'

export const SESSION_LIMITS = {
  sessionsMax: 20_000,
  /** Time from connecting until the client's hello has arrived. After that it is one of the slow clients. */
  handshakeTimeoutMs: 10_000,
  ...SLOW_CLIENT_LIMITS,
  /** Interval of the checks for late handshakes and slow readers. */
  tickMs: 1_000,
  /** Interval of the checks whether this member can serve, and whether its clients fit their memory budget. */
  pollMs: 100,
  /** A deposed leader that learns of no other leader for this long sends its clients elsewhere. */
  awayAfterMs: 100,
  /** How long a heavy client's session is not read after a rejection. Shorter than the client's ping timeout. */
  heavyClientPauseMs: 200,
  /** A session with this many rejections in one read is flooding the member. */
  floodRejections: 32,
  /** Flooding sessions are paused once no write has completed for this long. */
  floodStallMs: 100,
  /** Number of paused flooding sessions that are resumed per event-loop iteration. */
  resumesPerIteration: 4,
  /** A session is not read while more than this is waiting to be sent to it. */
  pauseBytes: 2_097_152,
  /** A session whose send buffer stays above `pauseBytes` for this long is dropped. */
  stuckMs: 30_000,
  /** A session whose send buffer exceeds this is dropped immediately. */
  outBytesMax: 33_554_432,
  /** The memory budget for all send buffers (send-buffers.ts). A server derives it from its heap. */
  sendBytesMax: 2 ** 32,
  repliesPerFrameMax: 4_096,
  watchesPerSessionMax: 64,
  watchesMax: 10_000,
  watchPage: 256,
} as const

export type SessionLimits = { readonly [K in keyof typeof SESSION_LIMITS]: number }

const l = SESSION_LIMITS
assertRules('session', [
  [l.pauseBytes >= 2 * LIMITS.frameBytesMax, 'two frames must fit in the send buffer before reading pauses'],
  [l.outBytesMax >= 8 * l.pauseBytes, 'reading must pause long before a session is dropped'],
  [l.tickMs < l.handshakeTimeoutMs, 'handshakes must be checked more often than they time out'],
  [l.pollMs <= l.awayAfterMs, 'a deposed leader must notice by the second poll'],
  [l.repliesPerFrameMax <= 65_535, "a frame's reply count must fit in a u16"],
  [l.watchPage <= LIMITS.pageMax, "a watch's page must not exceed the maximum page size"],
])
