/** Bundles the console into the server's output, from where members serve it. Run it after `tsc -b`. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'

const outdir = join(import.meta.dirname, '../server/dist/http/console-assets')

const { metafile } = await build({
  absWorkingDir: import.meta.dirname,
  entryPoints: { index: 'index.html', icon: 'icon.svg', main: 'main.tsx', style: 'styles/index.css' },
  outdir,
  metafile: true,
  loader: { '.html': 'copy', '.svg': 'copy' },
  bundle: true,
  minify: true,
  format: 'esm',
  target: ['chrome111', 'firefox115', 'safari16.4'],
  logLevel: 'warning',
})

// The bundled libraries' licenses must be distributed with them.
const PACKAGE = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/
const packages = new Set(Object.keys(metafile.inputs).flatMap((path) => PACKAGE.exec(path) ?? []))
const licenses = [...packages].sort().map((folder) => {
  const read = (name) => readFileSync(join(import.meta.dirname, folder, name), 'utf8')
  const { name, version } = JSON.parse(read('package.json'))
  return `${name} ${version}\n\n${read('LICENSE').trim()}\n`
})
writeFileSync(join(outdir, 'licenses.txt'), licenses.join('\n\n'))
