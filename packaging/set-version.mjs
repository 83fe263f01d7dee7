/** The hook of `npm version`, which updates every copy. It runs first, so that a rejected version changes nothing. */
import { execFileSync } from 'node:child_process'
import { existsSync, writeFileSync } from 'node:fs'
import { checkVersion, outdatedCopies } from './version.mjs'

const version = process.env.npm_new_version ?? ''
checkVersion(version)
for (const { path, text } of outdatedCopies(version)) {
  writeFileSync(path, text)
  // npm commits what is staged.
  if (existsSync('.git')) execFileSync('git', ['add', path])
}
