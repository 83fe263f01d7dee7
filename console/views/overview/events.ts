/** Describes a history event in a few words, and names the section that shows its object. */

export interface Description {
  readonly label: string
  /** Null if the console has no page for the object. */
  readonly section: 'leases' | 'quotas' | 'pools' | null
  /** Whether it may interrupt someone's work. */
  readonly disruptive: boolean
}

const LEASE_TYPES = ['granted', 'offered', 'released', 'expired', 'revoked', 'transferred']
const DISRUPTIVE = ['expired', 'revoked', 'quotaPaused', 'keyBlocked', 'workerLost', 'workerCordoned', 'keyRevoked']
const LABELS: Readonly<Record<string, string>> = { keyCreated: 'API key created', keyRevoked: 'API key revoked' }

/** Derives the label from the type, so that a newer member's types are readable too. */
export function describeEvent({ type }: { readonly type: string }): Description {
  const disruptive = DISRUPTIVE.includes(type)
  if (LEASE_TYPES.includes(type)) return { label: `Lease ${type}`, section: 'leases', disruptive }
  const words = type.replace(/[A-Z]/g, (capital) => ` ${capital.toLowerCase()}`)
  const label = LABELS[type] ?? words.charAt(0).toUpperCase() + words.slice(1)
  return { label, section: sectionOf(type), disruptive }
}

function sectionOf(type: string): Description['section'] {
  if (type.endsWith('Deleted')) return null
  if (/^(quota|keyBlocked|keyUnblocked)/.test(type)) return 'quotas'
  return /^(pool|worker|shard)/.test(type) ? 'pools' : null
}
