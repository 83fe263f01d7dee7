/** Runs the examples of the manual's pages, or of the pages listed in ONLY. */
import { scaled } from '../../support/effort.js'
import { manualPages } from './pages.js'
import { walkAll } from './walk.js'

/** These start most of the servers, so they run only at full effort. This folder's other tests run the guides' programs. */
const EXPENSIVE = ['docs/use/', 'docs/run/', 'docs/appendix/', 'examples/', 'deploy/']
const omitted = scaled([], EXPENSIVE)

walkAll(process.env.ONLY?.split(',') ?? manualPages().filter((page) => !omitted.some((one) => page.startsWith(one))))
