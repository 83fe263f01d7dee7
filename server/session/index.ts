export type { SessionLimits } from './limits.js'
export { createSessions, Sessions, type SessionsOptions } from './sessions.js'
export type { Socket, SocketHandle } from './socket.js'
export type { Watch, WatchSink } from './watch-feed.js'
