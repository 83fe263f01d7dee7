/**
 * Archives the declarations that a release's public entry points use, without comments and without the server's.
 * Usage, with a built checkout: `node test/dist/system/released/types-write.js CHECKOUT FOLDER`.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { gzipSync } from 'node:zlib'

export interface ReleasedTypes {
  /** The public subpaths of the client's package, such as `./fence`. */
  readonly entryPoints: readonly string[]
  /** The text of each file, by its path below `node_modules/@leasehold`. */
  readonly files: Readonly<Record<string, string>>
}

const TSC = fileURLToPath(new URL('../../../../node_modules/typescript/bin/tsc', import.meta.url))
const COMMENTS = /^ *\/\*\*[\s\S]*?\*\/\n|^\/\/#.*/gm

const [checkout, folder] = process.argv.slice(2).map((path) => realpathSync(path))
if (checkout === undefined || folder === undefined) throw new Error('usage: types-write.js CHECKOUT FOLDER')
const read = (path: string) => readFileSync(join(checkout, path), 'utf8')

const { exports } = JSON.parse(read('client/package.json'))
const entryPoints = Object.keys(exports).filter((subpath) => !['./internals', './package.json'].includes(subpath))
const roots = entryPoints.map((subpath) =>
  join(checkout, 'client', exports[subpath].default ?? exports[subpath]).replace(/\.js$/, '.d.ts'),
)
const args = [TSC, '--ignoreConfig', '--listFilesOnly', '--module', 'nodenext', ...roots]
const used = execFileSync(process.execPath, args, { encoding: 'utf8' })
  .split('\n')
  .map((file) => relative(checkout, file))
  .filter((path) => /^(client|protocol)\/dist\//.test(path))
const files = Object.fromEntries(used.sort().map((path) => [path, read(path).replace(COMMENTS, '')]))
for (const path of ['client/package.json', 'protocol/package.json']) {
  // The compiler would take two packages of the same name and version for one, and 0.5.0 called itself 0.4.0.
  const { type, exports } = JSON.parse(read(path))
  files[path] = JSON.stringify({ type, exports })
}
writeFileSync(join(folder, 'types.json.gz'), gzipSync(JSON.stringify({ entryPoints, files } satisfies ReleasedTypes)))
