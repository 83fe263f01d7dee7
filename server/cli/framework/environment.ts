/**
 * Variables that begin with LEASEHOLD_, and are not ours: which of them Kubernetes made for a service, which are most likely
 * misspelt, and which somebody has for himself. Pure.
 */
import { nearest } from './suggest.js'

export type Env = Readonly<Record<string, string | undefined>>

export const PREFIX = 'LEASEHOLD_'

/** What `leasehold run` tells its command, and the secret that no flag takes, besides variables that flags read. */
const TOLD = [
  'LEASEHOLD_URL',
  'LEASEHOLD_TOKEN',
  'LEASEHOLD_NAME',
  'LEASEHOLD_HOLDER',
  'LEASEHOLD_CLIENT',
  'LEASEHOLD_RUN',
  'LEASEHOLD_CREDENTIAL',
]

/**
 * For each service of a namespace every container gets NAME_SERVICE_HOST, NAME_SERVICE_PORT and the variables of Docker's links, which
 * begin with NAME_PORT. NAME is the service's, in upper case: for `leasehold-n1` it is LEASEHOLD_N1. So no variable of ours may end so.
 */
const SERVICE_LINK = /_SERVICE_(HOST|PORT(_[A-Z0-9_]+)?)$|_PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?$/
const LINK_URL = /^(tcp|udp|sctp):\/\//

function isServiceLink(name: string, value: string): boolean {
  return SERVICE_LINK.test(name) || (name.endsWith('_PORT') && LINK_URL.test(value))
}

export interface Stranger {
  readonly name: string
  /** Variables of ours that it may have been meant for; none where it looks like none. */
  readonly meant: readonly string[]
}

/** Variables that begin like ours, and that nothing reads. */
export function unknownVariables(env: Env, ours: Iterable<string>): readonly Stranger[] {
  const known = new Set([...ours, ...TOLD])
  const names = Object.keys(env).filter((name) => name.startsWith(PREFIX) && !known.has(name))
  const bare = (name: string) => name.slice(PREFIX.length)
  return names
    .filter((name) => !isServiceLink(name, env[name] ?? ''))
    .map((name) => ({ name, meant: nearest(bare(name), [...known].map(bare)).map((near) => PREFIX + near) }))
}
