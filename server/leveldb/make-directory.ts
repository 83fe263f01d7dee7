/**
 * Creates a directory and its parents. Node's recursive `mkdir` spins forever if the parent exists but nothing can be
 * created in it: a deleted working directory, an automount point, or /proc.
 */
import { mkdir, stat } from 'node:fs/promises'
import { dirname } from 'node:path'

export async function makeDirectory(path: string): Promise<void> {
  if (await isDirectory(path)) return
  if (dirname(path) !== path) await makeDirectory(dirname(path))
  await mkdir(path).catch(async (error) => {
    // Another process may have created it in the meantime.
    if (!(await isDirectory(path))) throw error
  })
}

const isDirectory = (path: string): Promise<boolean> =>
  stat(path).then(
    (found) => found.isDirectory(),
    () => false,
  )
