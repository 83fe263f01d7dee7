/**
 * A member's data directory: an ordered key-value volume with atomic, synced batches, plus a few small files.
 * Production uses LevelDB and node:fs. The simulator's disk can lose, tear and corrupt writes, fill up and hang.
 * Any call may reject. A failed write leaves the volume in an unknown state, so the process must exit.
 */
export type Key = Uint8Array
export type Value = Uint8Array

export interface Disk {
  /**
   * Opens the volume. With `create`, creates it and rejects if it exists. Without, rejects if it is missing or corrupt.
   * With `salvage`, opens a corrupt volume if possible, so that its remaining rows can be read.
   */
  openVolume(options: { create: boolean; salvage?: boolean }): Promise<Volume>
  /** Reads a file, or returns null if it does not exist. */
  readFile(name: string): Promise<Uint8Array | null>
  /** Replaces a file atomically: temporary file, fsync, rename, fsync of the directory. */
  replaceFile(name: string, bytes: Uint8Array): Promise<void>
  /** Opens a fixed-size file for in-place writes. With `create`, a missing one is durably created from `initial`. */
  openSectors(name: string, options: { create: boolean; initial: Uint8Array }): Promise<SectorFile>
  /** Lists the directory's entries, including the volume's own folder. */
  list(): Promise<string[]>
  /** Free space available to this process, as the operating system reports it. */
  freeBytes(): Promise<number>
  /** Closes the directory and releases its lock. Idempotent. */
  close(): Promise<void>
}

/** A small file that is written in place. */
export interface SectorFile {
  read(): Promise<Uint8Array>
  /** Returns null if the write finished synchronously. The caller may reuse `bytes` once it has finished. */
  write(offset: number, bytes: Uint8Array, options: { sync: boolean }): Promise<void> | null
  close(): Promise<void>
}

export interface VolumeRange {
  readonly from: Key
  readonly to: Key
  readonly reverse?: boolean
  readonly chunkRows?: number
}

/** Rows packed into one buffer as key, value, key, value, and so on. */
export interface PackedRows {
  readonly bytes: Uint8Array
  /** Two offsets per row: the end of its key and the end of its value. */
  readonly ends: Int32Array
}

export interface VolumeReader {
  get(key: Key): Promise<Value | undefined>
  /** Yields rows with `from <= key < to` as of the start of the scan, sorted, in chunks of at most `chunkRows`. */
  scan(range: VolumeRange): AsyncIterable<readonly (readonly [Key, Value])[]>
}

/** A point-in-time view of all rows, taken between two batches. */
export interface VolumeView extends VolumeReader {
  /** Idempotent. */
  close(): Promise<void>
}

export interface Volume extends VolumeReader {
  /**
   * A forward `scan` at a third of the cost, for very large ranges. The bounds must be ASCII. Keys pass through UTF-8,
   * so a key that is not valid UTF-8 comes back altered.
   */
  scanPacked(range: Omit<VolumeRange, 'reverse'>): AsyncIterable<PackedRows>
  /** Takes a view of the current state. Close it, because overwritten rows stay on disk while it is open. */
  view(): VolumeView
  /** Starts a batch. Nothing in it is visible or durable before its commit. */
  batch(): VolumeBatch
  close(): Promise<void>
}

export interface VolumeBatch {
  /** The arrays must not change until the commit is done. */
  put(key: Key, value: Value): void
  del(key: Key): void
  /** Atomic and synced: once it resolves, the batch survives a crash. */
  commit(): Promise<void>
}
