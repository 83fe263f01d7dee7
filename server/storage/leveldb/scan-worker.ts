/**
 * Worker thread that scans a range of an already open LevelDB and sends the rows packed. It never writes. Allocating
 * row objects is most of the cost of a large scan, and this keeps it off the main thread.
 */
import { parentPort, workerData } from 'node:worker_threads'
import { Level } from 'level'
import type { Value } from '../../ports/index.js'
import { packRows } from '../index.js'
import {
  CHUNKS_AHEAD,
  type ScanRequest,
  serializeError,
  type WorkerCommand,
  type WorkerMessage,
} from './scan-messages.js'

const port = parentPort!
let credits = CHUNKS_AHEAD
let stopped = false
let wake = () => {}
port.on('message', (command: WorkerCommand) => {
  if (command === 'stop') stopped = true
  else credits += 1
  wake()
})

const send = (message: WorkerMessage, transferred: ArrayBuffer[] = []): void => port.postMessage(message, transferred)

/** Resolves to true if the whole range was read, or to false if the scan was canceled. */
async function read({ path, gte, lt, chunkRows, chunkBytesMax }: ScanRequest): Promise<boolean> {
  const database = new Level<string, Value>(path, { multithreading: true, createIfMissing: false })
  await database.open()
  try {
    const encodings = { keyEncoding: 'utf8', valueEncoding: 'view' } as const
    const range = { gte, lt, fillCache: false, highWaterMarkBytes: chunkBytesMax }
    const iterator = database.iterator<string, Value>({ ...encodings, ...range })
    let next = iterator.nextv(chunkRows)
    for (;;) {
      const found = await next
      if (found.length === 0) return true
      // Read ahead while this chunk is packed and consumed. A canceled scan never awaits the result.
      next = iterator.nextv(chunkRows)
      next.catch(() => {})
      while (credits === 0 && !stopped) await new Promise<void>((resolve) => (wake = resolve))
      if (stopped) return false
      credits -= 1
      const rows = packRows(found)
      send({ rows }, [rows.bytes.buffer as ArrayBuffer, rows.ends.buffer as ArrayBuffer])
    }
  } finally {
    await database.close()
  }
}

read(workerData as ScanRequest)
  .then(
    (all) => all && send({ end: true }),
    (error: unknown) => send({ failure: serializeError(error) }),
  )
  .finally(() => port.close())
