/** Bundles the console into the server's output, from where members serve it. Run it after `tsc -b`. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import { licenseNotices } from '../packaging/licenses.mjs'
import { readRunbook } from './read-runbook.mjs'

const outdir = join(import.meta.dirname, '../server/dist/http/console-assets')

const { metafile } = await build({
  absWorkingDir: import.meta.dirname,
  entryPoints: { index: 'index.html', icon: 'icon.svg', main: 'main.tsx', style: 'styles/index.css' },
  outdir,
  metafile: true,
  loader: { '.html': 'copy', '.svg': 'copy' },
  define: { RUNBOOK: JSON.stringify(readRunbook()) },
  bundle: true,
  minify: true,
  format: 'esm',
  target: ['chrome111', 'firefox115', 'safari16.4'],
  logLevel: 'warning',
})

writeFileSync(join(outdir, 'licenses.txt'), licenseNotices(metafile, import.meta.dirname))
