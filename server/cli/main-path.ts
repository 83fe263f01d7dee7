/** The path of the `leasehold` command's script. This module is next to it, both when compiled and when bundled. */
import { join } from 'node:path'

export const MAIN_PATH = join(import.meta.dirname, 'main.js')
