/** Parses and formats `HOST:PORT` addresses, with IPv6 hosts in brackets. Pure. */
import { isIPv4, isIPv6 } from 'node:net'

export interface Address {
  readonly host: string
  /** 0 lets the system choose. */
  readonly port: number
}

export function formatAddress({ host, port }: Address): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/** Throws an Error whose message reads on from the name of the flag. */
export function parseAddress(text: string): Address {
  const match = /^(?:\[([^\]]+)\]|([A-Za-z0-9.-]+)):([0-9]{1,5})$/.exec(text)
  const [, bracketed, plain = ''] = match ?? []
  const host = bracketed ?? plain
  const port = Number(match?.[3])
  const numeric = /^[0-9.]+$/.test(host)
  const valid = bracketed === undefined ? host !== '' && (!numeric || isIPv4(host)) : isIPv6(bracketed)
  if (!valid || !(port <= 65_535)) {
    throw new Error(`expects HOST:PORT, such as 127.0.0.1:7420 or [::1]:7420, got "${text}"`)
  }
  return { host, port }
}

/** Whether only this machine can reach the address. A host name other than `localhost` could resolve to anything. */
export function isLoopback({ host }: Address): boolean {
  return host === 'localhost' || host === '::1' || (isIPv4(host) && host.startsWith('127.'))
}

/**
 * The options of `Server.listen`. `[::]` accepts both IPv6 and IPv4. It is passed as no host, for which Node falls back
 * to IPv4 if the kernel has no IPv6.
 */
export function listenOptions({ host, port }: Address): { readonly host?: string; readonly port: number } {
  return isIPv6(host) && isWildcard({ host, port }) ? { port } : { host, port }
}

/** Whether the address means "every interface". One can listen on it, but other machines cannot dial it. */
export function isWildcard({ host }: Address): boolean {
  return host === '0.0.0.0' || /^[0:]+$/.test(host)
}
