/** A preload that kills its process at a file's atomic replacement. KILL_AT is `before NAME` or `after NAME`. */
import files from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { basename } from 'node:path'

const { rename } = files

function killIf(when: string, path: unknown): void {
  if (process.env.KILL_AT === `${when} ${basename(String(path))}`) process.kill(process.pid, 'SIGKILL')
}

files.rename = async (from, to) => {
  killIf('before', to)
  await rename(from, to)
  killIf('after', to)
}
syncBuiltinESMExports()
