/**
 * Measures a server's live memory through the Node inspector, after forcing a garbage collection. RSS cannot show
 * this, because V8 grows its heap spaces at its own discretion.
 */
import { once } from 'node:events'
import WebSocket from 'ws'

/** The Node flag that enables the inspector on this port. */
export const inspectFlag = (port: number): string => `--inspect=127.0.0.1:${port}`

const MEMORY_EXPRESSION = 'JSON.stringify(process.memoryUsage())'

/** Returns heap plus buffer bytes after a full collection. Rejects if no inspector listens on the port. */
export async function liveBytes(port: number): Promise<number> {
  const list = (await (await fetch(`http://127.0.0.1:${port}/json/list`)).json()) as { webSocketDebuggerUrl: string }[]
  const socket = new WebSocket(list[0]!.webSocketDebuggerUrl)
  try {
    await once(socket, 'open')
    await callInspector(socket, 1, 'HeapProfiler.collectGarbage', {})
    const { result } = (await callInspector(socket, 2, 'Runtime.evaluate', { expression: MEMORY_EXPRESSION })) as {
      result: { value: string }
    }
    const { heapUsed, arrayBuffers } = JSON.parse(result.value) as NodeJS.MemoryUsage
    return heapUsed + arrayBuffers
  } finally {
    socket.terminate()
  }
}

async function callInspector(socket: WebSocket, id: number, method: string, params: object): Promise<unknown> {
  socket.send(JSON.stringify({ id, method, params }))
  for (;;) {
    const [data] = (await once(socket, 'message')) as [Buffer]
    const reply = JSON.parse(data.toString()) as { id?: number; result?: unknown; error?: { message: string } }
    if (reply.id !== id) continue
    if (reply.error !== undefined) throw new Error(`${method}: ${reply.error.message}`)
    return reply.result
  }
}
