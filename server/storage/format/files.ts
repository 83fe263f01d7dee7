/** Names of what stands in a data directory. A disk adds its own lock and volume; nothing else belongs there. */
import type { Version } from './record-version.js'

export const IDENTITY_FILE = 'identity'
export const SIDE_FILE = 'side'
/** The folder of the volume, on every kind of disk. */
export const VOLUME_NAME = 'volume'
/** Tells people who has the directory open. Never read to decide anything. */
export const OWNER_FILE = 'owner'

/**
 * There from the moment at which others have shown that this directory came back older than it was. Holds what was found, for people.
 * It goes when the files of the directory do.
 */
export const BEHIND_FILE = 'behind'

/** There while a recovery puts fresh files in the place of damaged ones. */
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

/** Format of the identity and the marker. Format 1 knew no terms in front of the log, no configuration, and no runs. */
export const FORMAT: Version = { version: 2, readableFrom: 2, readsFrom: 2 }
