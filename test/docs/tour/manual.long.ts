/** Runs the examples of every page, or of the pages listed in ONLY. */
import { manualPages } from './pages.js'
import { walkAll } from './walk.js'

walkAll(process.env.ONLY?.split(',') ?? manualPages())
