/**
 * Whose limit an address counts for. A client of IPv6 has a whole network, 2^64 addresses at least, so it is known by that: else it would have as many
 * buckets as it likes.
 */
import { isIPv4, isIPv6 } from 'node:net'
import { checkInteger } from '@leasehold/protocol'
import { checked } from '../errors.js'

export interface AddressKeyOptions {
  /** Leading bits of an IPv6 address that tell clients apart. 64 by default; 56 or 48 where customers get larger networks. */
  readonly v6?: number | undefined
}

const MAPPED = [0, 0, 0, 0, 0, 0xffff] as const

/**
 * `203.0.113.7`, or the network of an IPv6 address: `2001:db8:1:2::/64`. Ports, brackets and zones are taken off, and an IPv4 address that is written as one of
 * IPv6 is what it is. Null for what is no address: the request has no key then.
 */
export function addressKey(address: string | null | undefined, { v6 = 64 }: AddressKeyOptions = {}): string | null {
  const bits = checked(() => checkInteger(v6, 'v6', 1, 128))
  const bare = bareOf(address ?? '')
  if (isIPv4(bare)) return bare
  if (!isIPv6(bare)) return null
  const groups = groupsOf(bare)
  if (MAPPED.every((group, at) => groups[at] === group)) return dotted(groups[6]!, groups[7]!)
  const network = groups.map((group, at) => group & (0xffff << Math.min(16, Math.max(0, 16 * (at + 1) - bits))))
  const last = network.findLastIndex((group) => group !== 0)
  const text = network.slice(0, last + 1).map((group) => group.toString(16))
  return `${text.join(':')}${last === 7 ? '' : '::'}/${bits}`
}

function bareOf(address: string): string {
  const text = address.trim()
  const bracketed = /^\[([^\]]*)\](?::\d+)?$/.exec(text)
  const bare = bracketed?.[1] ?? text.replace(/^([\d.]+):\d+$/, '$1')
  return bare.replace(/%.*$/, '')
}

/** The eight numbers of an address that is one. */
function groupsOf(address: string): readonly number[] {
  const hex = address.replace(/[\d.]*\.[\d.]*$/, (v4) => {
    const [a = 0, b = 0, c = 0, d = 0] = v4.split('.').map(Number)
    return `${((a << 8) | b).toString(16)}:${((c << 8) | d).toString(16)}`
  })
  const [head = [], tail] = hex.split('::').map((part) => (part === '' ? [] : part.split(':')))
  const zeros = tail === undefined ? [] : Array<string>(8 - head.length - tail.length).fill('0')
  return [...head, ...zeros, ...(tail ?? [])].map((group) => Number.parseInt(group, 16))
}

const dotted = (high: number, low: number): string => [high >> 8, high & 255, low >> 8, low & 255].join('.')
