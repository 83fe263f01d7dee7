/**
 * Makes a folder and those above it. Node's own `mkdir` with `recursive` tries for ever, at full speed, where the folder above is there and
 * nothing can be made in it: it was deleted under a shell that stands in it, or belongs to an automounter or to /proc.
 */
import { mkdir, stat } from 'node:fs/promises'
import { dirname } from 'node:path'

export async function makeFolder(path: string): Promise<void> {
  if (await isFolder(path)) return
  if (dirname(path) !== path) await makeFolder(dirname(path))
  await mkdir(path).catch(async (error) => {
    // Somebody else may have made it meanwhile.
    if (!(await isFolder(path))) throw error
  })
}

const isFolder = (path: string): Promise<boolean> =>
  stat(path).then(
    (found) => found.isDirectory(),
    () => false,
  )
