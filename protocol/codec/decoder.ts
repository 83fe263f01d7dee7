/**
 * The general decoder of MessagePack, with one correction. The library drops a byte order mark at the beginning of a text of more than 200 bytes, so
 * that a key or a `meta` would be another one after a restart, or at another member.
 */
import { Decoder } from '@msgpack/msgpack'
import { utf8Bytes } from '../validate/text.js'

export interface ExactDecoder {
  decode(bytes: Uint8Array): unknown
}

/** What the library keeps to itself. It has no option for this; a test tells when these names change. */
interface Inner extends ExactDecoder {
  readonly bytes: Uint8Array
  readonly pos: number
  decodeUtf8String(byteLength: number, headerOffset: number): string
}

class Exact extends (Decoder as unknown as new () => Inner) {
  override decodeUtf8String(byteLength: number, headerOffset: number): string {
    const text = super.decodeUtf8String(byteLength, headerOffset)
    const dropped = this.bytes[this.pos - byteLength] === 0xef && utf8Bytes(text) + 3 === byteLength
    return dropped ? `\ufeff${text}` : text
  }
}

/** It allocates whatever its input announces: decode through pack.ts, which validates the input first. */
export const exactDecoder = (): ExactDecoder => new Exact()
