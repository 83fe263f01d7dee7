import { once } from 'node:events'
import { type AddressInfo, connect, type Server } from 'node:net'
import type { Test } from 'tap'

/** Listens on a free port of 127.0.0.1 until the test ends, and resolves with the port. */
export async function listenOnFreePort(t: Test, server: Server & { closeAllConnections?(): void }): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => {
    server.close()
    server.closeAllConnections?.()
  })
  return (server.address() as AddressInfo).port
}

/** Whether a loopback port accepts connections. It sends no request, which a rate limit would count. */
export async function isListening(port: number): Promise<boolean> {
  const socket = connect(port, '127.0.0.1')
  try {
    await once(socket, 'connect')
    return true
  } catch {
    return false
  } finally {
    socket.destroy()
  }
}
