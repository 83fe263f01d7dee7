/** Names of the files in a data directory, and the directory's format version. */
import type { Version } from './record-version.js'

export const IDENTITY_FILE = 'identity'
export const SIDECAR_FILE = 'side'
/** The folder that holds the volume, in every Disk implementation. */
export const VOLUME_NAME = 'volume'
/** Holds the pid of the process that has the directory open. Used only in error messages. */
export const OWNER_FILE = 'owner'

/**
 * Written when a peer proves that this directory was rolled back to an older state. It holds a human-readable
 * explanation and blocks every later open. It is removed only together with the directory's other files.
 */
export const BEHIND_FILE = 'behind'

/** Exists while a recovery swaps new files in for the damaged ones. */
export const SWITCHING_FILE = 'switching'

/** What file systems, storage appliances and operating systems create in the root of a volume, in lower case. */
const SYSTEM_ENTRIES: ReadonlySet<string> = new Set([
  // file systems and their quota files
  'lost+found',
  '.zfs',
  '.snap',
  '.snapshots',
  '.sujournal',
  '.lustre',
  '.trashcan',
  'aquota.user',
  'aquota.group',
  'quota.user',
  'quota.group',
  // network storage
  '.snapshot',
  '~snapshot',
  '#snapshot',
  '#recycle',
  '@eadir',
  '@recycle',
  '@recently-snapshot',
  '.ckpt',
  '.etc',
  // macOS
  '.ds_store',
  '.fseventsd',
  '.spotlight-v100',
  '.trashes',
  '.temporaryitems',
  '.documentrevisions-v100',
  '.volumeicon.icns',
  '.metadata_never_index',
  // Windows
  'system volume information',
  '$recycle.bin',
  'desktop.ini',
  'thumbs.db',
])
/** Desktop trash folders, AppleDouble files, and files that were deleted while open on NFS or FUSE. */
const SYSTEM_PATTERN = /^(\.trash(-\d+)?|\._.+|\.(nfs|fuse_hidden)[0-9a-f]+)$/

/** The entries that make a directory non-empty. All others are ignored, and never read, changed or removed as data. */
export function significantEntries(names: readonly string[]): string[] {
  return names.filter((name) => {
    const lower = name.toLowerCase()
    return name !== OWNER_FILE && !SYSTEM_ENTRIES.has(lower) && !SYSTEM_PATTERN.test(lower)
  })
}

/** Format of the identity and the superblock. Format 1 had no base term, configuration or incarnations. */
export const FORMAT: Version = { version: 2, readableFrom: 2, readsFrom: 2 }
