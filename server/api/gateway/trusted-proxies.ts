/** The addresses whose X-Forwarded-For entries are believed. */
import { BlockList, isIP } from 'node:net'

export class TrustedProxies {
  readonly #ranges = new BlockList()

  /** `list` has addresses and CIDR ranges, separated by commas. Throws an Error that reads on from the flag's name. */
  constructor(list?: string) {
    for (const entry of list?.split(',') ?? []) {
      const [, address = '', prefix] = /^([^/%]+)(?:\/(\d{1,3}))?$/.exec(entry.trim()) ?? []
      const family = isIP(address)
      const bitsMax = family === 4 ? 32 : 128
      const bits = Number(prefix ?? bitsMax)
      if (family === 0 || bits > bitsMax)
        throw new Error(`expects addresses or CIDR ranges, such as 10.0.0.0/8, got "${entry}"`)
      if (bits === 0) throw new Error(`${entry} would let every user choose their address: list only your proxies`)
      this.#ranges.addSubnet(address, bits, family === 4 ? 'ipv4' : 'ipv6')
    }
  }

  /** An IPv4-mapped IPv6 address counts as IPv4. */
  includes(address: string): boolean {
    const family = isIP(address)
    return family !== 0 && this.#ranges.check(address, family === 4 ? 'ipv4' : 'ipv6')
  }
}
