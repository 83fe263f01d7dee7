/**
 * JSON as it must be to be understood in one way only: bounded in depth, no key twice, no `__proto__`, valid UTF-8.
 * Must never hand on a value that another reader of the same bytes would have read differently.
 */
import { ProtocolError, scanJson } from '@leasehold/protocol'

const utf8 = new TextDecoder('utf-8', { fatal: true })

const invalid = (detail: string): ProtocolError => new ProtocolError('INVALID_ARGUMENT', detail)

/** Throws ProtocolError INVALID_ARGUMENT. */
export function parseJson(bytes: Uint8Array, depthMax: number): unknown {
  if (bytes.byteLength === 0) throw invalid('body: is empty')
  let text: string
  try {
    text = utf8.decode(bytes)
  } catch {
    throw invalid('body: is not UTF-8')
  }
  try {
    scanJson(text, depthMax)
    return JSON.parse(text)
  } catch (error) {
    throw invalid(`body: ${error instanceof ProtocolError ? error.message : 'is not JSON'}`)
  }
}
