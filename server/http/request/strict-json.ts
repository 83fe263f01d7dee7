/**
 * Strict JSON parser: requires valid UTF-8 and bounded depth, and rejects duplicate keys and `__proto__`. It accepts
 * only input that other parsers would read in the same way.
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
