/** Runs after `tsc`: builds the console and the CommonJS client, and assembles the `leasehold` package in `dist`. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { assembleAll, assembleCommonJs } from './assemble.mjs'
import { ROOT } from './gather.mjs'

await import('../console/build.mjs')
assembleCommonJs()
rmSync(join(ROOT, 'dist'), { recursive: true, force: true })
assembleAll(join(ROOT, 'dist'))
