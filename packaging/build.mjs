/** Runs after `tsc`: bundles the console, and assembles the `leasehold` package in `dist`. */
import '../console/build.mjs'
import { assembleRoot } from './assemble.mjs'

await assembleRoot()
