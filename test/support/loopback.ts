/** Whether tests can bind loopback addresses other than 127.0.0.1. macOS has no others, and some containers lack IPv6. */
import { createServer } from 'node:net'

/** The reason to skip a test that binds `address`, or false if this machine has it. */
export function loopbackMissing(address = '127.0.0.2'): Promise<string | false> {
  return new Promise((resolve) => {
    const server = createServer().once('error', () => resolve(`needs the loopback address ${address}`))
    server.listen(0, address, () => server.close(() => resolve(false)))
  })
}
