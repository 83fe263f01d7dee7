/** Runs the examples of every page that the quick suite does not run, or of the pages listed in ONLY. */
import { FIRST_PAGES, manualPages } from './pages.js'
import { walkAll } from './walk.js'

walkAll(process.env.ONLY?.split(',') ?? manualPages().filter((page) => !FIRST_PAGES.includes(page)))
