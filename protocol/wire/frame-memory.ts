/**
 * Allocates small frames from shared slabs, as Node's `Buffer.allocUnsafe` does: an ArrayBuffer of its own costs more
 * than encoding such a frame. A slab is never reused, so a frame stays valid, and keeps its slab alive.
 */
const SLAB_BYTES = 8_192

let slab = new ArrayBuffer(0)
let usedBytes = 0

/** Returns zeroed bytes. Their `buffer` may also hold other frames. */
export function allocateFrame(bytes: number): Uint8Array {
  if (bytes > SLAB_BYTES / 2) return new Uint8Array(bytes)
  // The slab's length is 0 if the owner of a frame has transferred it, for example to a worker thread.
  if (usedBytes + bytes > slab.byteLength) {
    slab = new ArrayBuffer(SLAB_BYTES)
    usedBytes = 0
  }
  usedBytes += bytes
  return new Uint8Array(slab, usedBytes - bytes, bytes)
}
