/**
 * The pod network: a bridge with one network namespace for each pod, and a TCP proxy for each Service address.
 * It must be created in a process that was started with `ISOLATED`, so that nothing touches or outlives the host's.
 */
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { join } from 'node:path'
import { promisify } from 'node:util'

/** Command prefix for a process with its own network, mounts and PIDs. When it exits, the kernel removes them all. */
export const ISOLATED = [
  'setpriv',
  '--pdeathsig=KILL',
  'unshare',
  '--net',
  '--mount',
  '--pid',
  '--fork',
  '--kill-child',
  '--mount-proc',
] as const
/** The node's address, where the DNS server listens. */
export const NODE_ADDRESS = '10.88.0.1'
export const DOMAIN = 'cluster.local'
export const NAMESPACE = 'leasehold'

const shell = (script: string): Promise<unknown> => promisify(execFile)('sh', ['-ec', script])

export interface Sandbox {
  readonly address: string
  /** Command prefix that runs a program in the pod's network namespace. */
  readonly prefix: readonly string[]
  /** Afterward, packets to the address go unanswered. */
  remove(): Promise<unknown>
}

export class PodNetwork {
  #pods = 0
  #services = 0

  /** Also points this process and its children at the DNS server, with the search list of a pod. */
  static async create(folder: string): Promise<PodNetwork> {
    if (process.pid !== 1) throw new Error('the pod network needs a process of its own: start it with ISOLATED')
    const resolver = join(folder, 'resolv.conf')
    const search = `${NAMESPACE}.svc.${DOMAIN} svc.${DOMAIN} ${DOMAIN}`
    writeFileSync(resolver, `nameserver ${NODE_ADDRESS}\nsearch ${search}\noptions ndots:5\n`)
    // A bridge without a fixed MAC address takes that of one of its ports, which come and go.
    await shell(`
      mount --bind '${resolver}' /etc/resolv.conf
      mkdir -p /run/netns
      mount -t tmpfs tmpfs /run/netns
      ip link set lo up
      ip link add name pods address 02:00:00:00:00:01 type bridge
      ip address add ${NODE_ADDRESS}/16 dev pods
      ip link set pods up`)
    return new PodNetwork()
  }

  /** No address is used twice. */
  async addPod(): Promise<Sandbox> {
    const name = `pod${++this.#pods}`
    const address = `10.88.1.${this.#pods}`
    await shell(`
      ip netns add ${name}
      ip link add name ${name} type veth peer name eth0 netns ${name}
      ip link set ${name} master pods up
      ip -n ${name} address add ${address}/16 dev eth0
      ip -n ${name} link set eth0 up
      ip -n ${name} link set lo up`)
    const remove = () => shell(`ip link delete ${name}; ip netns delete ${name}`)
    return { address, prefix: ['nsenter', `--net=/run/netns/${name}`], remove }
  }

  /** Returns a new address that forwards each connection to the next of a port's current endpoints. */
  async addService(ports: ReadonlyMap<number, () => readonly { host: string; port: number }[]>): Promise<string> {
    const address = `10.88.2.${++this.#services}`
    await shell(`ip address add ${address}/32 dev pods`)
    for (const [port, endpoints] of ports) {
      let turn = 0
      const server = createServer({ noDelay: true }, (client) => {
        const all = endpoints()
        const endpoint = all[turn++ % all.length]
        if (endpoint === undefined) return void client.resetAndDestroy()
        const backend = connect({ ...endpoint, noDelay: true })
        client.on('error', () => backend.destroy()).pipe(backend)
        backend.on('error', () => client.destroy()).pipe(client)
      })
      await once(server.listen(port, address).unref(), 'listening')
    }
    return address
  }
}
