/**
 * Derives a rate-limit key from an IP address. IPv6 addresses are grouped by network prefix: a client controls at
 * least 2^64 addresses, and could otherwise use a new bucket for every request.
 */
import { isIPv4, isIPv6 } from 'node:net'
import { checkInteger } from '@leasehold/protocol'
import { checked } from '../errors.js'
import { warn } from './key-and-cost.js'

/** Options of {@link addressKey}. */
export interface AddressKeyOptions {
  /**
   * Length of the IPv6 prefix that identifies a client. Use 56 or 48 if customers are assigned larger networks.
   * @defaultValue 64
   */
  readonly v6?: number | undefined
}

const IPV4_MAPPED_PREFIX = [0, 0, 0, 0, 0, 0xffff] as const

/**
 * Returns the rate-limit key for an IP address: an IPv4 address itself, or the network of an IPv6 address. Ports,
 * brackets and zone IDs are stripped, and an IPv4-mapped IPv6 address counts as IPv4.
 *
 * @returns The key, or `null` (no key) if `address` is not an IP address.
 * @throws `INVALID_ARGUMENT` if `v6` is not an integer from 1 to 128.
 *
 * @example
 * ```ts
 * addressKey('203.0.113.7:8080') // '203.0.113.7'
 * addressKey('2001:db8:1:2:3:4:5:6') // '2001:db8:1:2::/64'
 * ```
 */
export function addressKey(address: string | null | undefined, options: AddressKeyOptions = {}): string | null {
  const { v6 = 64 } = options
  if (typeof options !== 'object') warn('addressKey', 'ignores options that are not an object, such as { v6: 56 }')
  else for (const name in options) if (name !== 'v6') warn('addressKey', `ignores the option ${name}; it has only v6`)
  const bits = checked(() => checkInteger(v6, 'v6', 1, 128))
  const bare = stripAddress(address ?? '')
  if (isIPv4(bare)) return bare
  if (!isIPv6(bare)) {
    if (bare !== '') warn('addressKey', 'returns no key for text that is not one IP address, such as a list of proxies')
    return null
  }
  const groups = parseGroups(bare)
  if (IPV4_MAPPED_PREFIX.every((group, at) => groups[at] === group)) return dotted(groups[6]!, groups[7]!)
  const network = groups.map((group, at) => group & (0xffff << Math.min(16, Math.max(0, 16 * (at + 1) - bits))))
  const last = network.findLastIndex((group) => group !== 0)
  const text = network.slice(0, last + 1).map((group) => group.toString(16))
  return `${text.join(':')}${last === 7 ? '' : '::'}/${bits}`
}

function stripAddress(address: string): string {
  const text = address.trim()
  const bracketed = /^\[([^\]]*)\](?::\d+)?$/.exec(text)
  const bare = bracketed?.[1] ?? text.replace(/^([\d.]+):\d+$/, '$1')
  return bare.replace(/%.*$/, '')
}

/** Expands a valid IPv6 address into its eight 16-bit groups. */
function parseGroups(address: string): readonly number[] {
  const hex = address.replace(/[\d.]*\.[\d.]*$/, (v4) => {
    const [a = 0, b = 0, c = 0, d = 0] = v4.split('.').map(Number)
    return `${((a << 8) | b).toString(16)}:${((c << 8) | d).toString(16)}`
  })
  const [head = [], tail] = hex.split('::').map((part) => (part === '' ? [] : part.split(':')))
  const zeros = tail === undefined ? [] : Array<string>(8 - head.length - tail.length).fill('0')
  return [...head, ...zeros, ...(tail ?? [])].map((group) => Number.parseInt(group, 16))
}

const dotted = (high: number, low: number): string => [high >> 8, high & 255, low >> 8, low & 255].join('.')
