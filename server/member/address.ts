/** Classifies listen addresses by who can reach them. Pure. */
import { isIPv4 } from 'node:net'
import type { Address } from '../peers/index.js'

export { type Address, formatAddress, parseAddress } from '../peers/index.js'

/** Whether only this machine can reach the address. A host name other than `localhost` could resolve to anything. */
export function isLoopback({ host }: Address): boolean {
  return host === 'localhost' || host === '::1' || (isIPv4(host) && host.startsWith('127.'))
}
