/** Flags of the commands that serve, create or recover a member's data directory. */

import { STANDALONE } from '../../member/peering.js'
import { formatAddress, isWildcard, parseAddress } from '../../net/peers/index.js'
import type { Flags } from '../framework/command.js'

/** `--name` and `--data`, with the given help texts. */
export function memberFlags({ name, data }: Readonly<Record<'name' | 'data', string>>) {
  return {
    name: { type: 'string', format: 'memberId', value: 'NAME', env: 'LEASEHOLD_NAME', default: 'n1', help: name },
    data: { type: 'string', format: 'directory', env: 'LEASEHOLD_DATA', default: './data', help: data },
  } as const satisfies Flags
}

export const logLevelFlag = {
  type: 'string',
  choices: ['debug', 'info', 'warn', 'error', 'silent'],
  value: 'LEVEL',
  default: 'info',
} as const

/** `--peer-listen` of `serve`. */
export const peerListenFlag = {
  type: 'string',
  format: 'address',
  env: 'LEASEHOLD_PEER_LISTEN',
  help: "address to listen on for other members (default: this member's address in --cluster; with --etcd, the port after --listen; with --postgres, the host of --listen, and the port of --peer-advertise or a free one; otherwise none)",
} as const

export const peerAdvertiseFlag = {
  type: 'string',
  format: 'address',
  env: 'LEASEHOLD_PEER_ADVERTISE',
  help: 'address at which other members reach this one, if there is no --cluster (default: the --peer-listen address; with --postgres, a wildcard becomes the address that connects to the database)',
} as const

export const displayNameFlag = {
  type: 'string',
  format: 'displayName',
  value: 'NAME',
  env: 'LEASEHOLD_DISPLAY_NAME',
  help: 'cluster name that the console and "leasehold status" show, such as prod-eu; set the same on every member',
} as const

/** Flags that control how a server joins its cluster, and how it treats members that were wiped. */
export const lifecycleFlags = {
  bootstrap: {
    type: 'string',
    choices: ['auto', 'never'],
    value: 'WHEN',
    env: 'LEASEHOLD_BOOTSTRAP',
    default: 'auto',
    help: 'whether an empty directory may bootstrap a new cluster; set it to never once the cluster exists',
  },
  'auto-replace': {
    type: 'boolean',
    env: 'LEASEHOLD_AUTO_REPLACE',
    help: 'as leader, replace a voter that was silent for 30 s and has returned with an empty directory',
  },
} as const satisfies Flags

/**
 * `--peer-listen` of the commands that bootstrap a single-member cluster. It is the address that later members dial, so
 * it has no environment variable: the address that `serve` binds need not be reachable from elsewhere.
 */
export const bootstrapFlag = {
  'peer-listen': {
    type: 'string',
    format: 'address',
    default: STANDALONE.advertised,
    help: 'peer address for members that are added later',
  },
} as const satisfies Flags

/** Rejects wildcard hosts and port 0. The value must be a well-formed address. */
export function validateBootstrapAddress(settings: { readonly 'peer-listen': string }): readonly string[] {
  const address = parseAddress(settings['peer-listen'])
  if (address.port !== 0 && !isWildcard(address)) return []
  return [`--peer-listen must be an address that other members can reach, got "${settings['peer-listen']}"`]
}

/** The peer address in the canonical form that is stored in the cluster's configuration. */
export const bootstrapAddress = ({ 'peer-listen': at }: { readonly 'peer-listen': string }): string =>
  formatAddress(parseAddress(at))
