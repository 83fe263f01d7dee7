/** Collects the license notices that must be distributed with a bundle. */
import { readdirSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'

const PACKAGE_FOLDER = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/
const NOTICE_FILE = /^(?:licen[cs]e|notice)/i

/** The notices of the third-party packages in an esbuild `metafile`, whose paths are relative to `workingDir`. */
export function licenseNotices(metafile, workingDir) {
  const folders = new Set(Object.keys(metafile.inputs).flatMap((path) => PACKAGE_FOLDER.exec(path) ?? []))
  const notices = new Set([...folders].map((folder) => noticeOf(resolve(workingDir, folder))))
  return [...notices].sort().join('\n\n')
}

function noticeOf(folder) {
  const read = (file) => readFileSync(join(folder, file), 'utf8').trim()
  const { name, version, license, author } = JSON.parse(read('package.json'))
  const files = readdirSync(folder).filter((file) => NOTICE_FILE.test(file))
  // Some packages state their license only in the manifest.
  const text = files.map(read).join('\n\n') || `License: ${license}\nAuthor: ${author.name ?? author}`
  return `${name} ${version}\n\n${text}\n`
}
