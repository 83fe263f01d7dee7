/** Derives from the wording of a member before 0.7.0 what later ones state in a field: `protocol/vectors/messages.json`. */

/** The `missing` of a problem document that has none. */
export function missingInOlderMember(detail: string): string | null {
  if (detail.startsWith('access is on')) return 'credential'
  return detail.includes('requires a WebSocket upgrade') ? 'webSocketUpgrade' : null
}

/** The `timedOut` of a session's error reply that has none. */
export const timedOutInOlderMember = (detail: string): boolean =>
  detail === 'the deadline passed while the request waited for tokens; nothing was taken'
