/**
 * Forwards TCP connections to an etcd node, and delays its replies. Usage: `relay.child.js HOST PORT ETCD_PORT`. Each
 * line on stdin sets the delay in ms. The process prints a line once it listens, and exits when stdin closes.
 */
import { connect, createServer } from 'node:net'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

const [host, port, etcdPort] = process.argv.slice(2)
let delayMs = 0

createServer({ noDelay: true }, (client) => {
  const etcd = connect({ host: host!, port: Number(etcdPort), noDelay: true })
  let delivered = Promise.resolve()
  /** Keeps the order, also when the delay falls. */
  const later = (step: () => unknown): void => {
    const dueMs = performance.now() + delayMs
    delivered = delivered.then(async () => {
      const leftMs = dueMs - performance.now()
      if (leftMs > 0) await sleep(leftMs)
      step()
    })
  }
  client.pipe(etcd)
  etcd.on('data', (data) => later(() => client.write(data)))
  etcd.on('error', () => {}).on('close', () => later(() => client.destroy()))
  client.on('error', () => {}).on('close', () => etcd.destroy())
}).listen(Number(port), host, () => console.log('listening'))

createInterface({ input: process.stdin })
  .on('line', (line) => {
    delayMs = Number(line)
  })
  .on('close', () => process.exit(0))
