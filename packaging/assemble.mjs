/**
 * Assembles the contents of each package: its own compiled code and that of the sibling workspaces it uses, as ES
 * modules. The client is also built as CommonJS, for jest and for Node before 20.19 and 22.12, which cannot `require`
 * an ES module.
 */
import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, relative } from 'node:path'
import { entriesOf, gather, pathTo, ROOT, reindent, typesOf, write } from './gather.mjs'

const CLIENT = { client: '.', protocol: 'protocol', server: 'server' }
const SERVER = { server: '.', client: 'client', protocol: 'protocol' }
const MAIN = join(ROOT, 'server/dist/cli/main.js')
/** The console's bundle, below the server's output. No module imports it, so `gather` does not find it. */
const CONSOLE = 'http/console-assets'
/** The client's CommonJS build, next to its ES modules both in the repository and in a tarball. */
const COMMONJS = join(ROOT, 'client/dist/cjs')

/** Builds the client as CommonJS, with declarations. The output is renamed into place, so it is never partial. */
export function assembleCommonJs() {
  const modules = mkdtempSync(join(ROOT, 'client/dist/esm-'))
  const output = join(modules, 'cjs')
  try {
    gather(modules, entriesOf('client'), CLIENT)
    toCommonJs(modules, output)
    const types = entriesOf('client').map(typesOf)
    gather(output, types, CLIENT)
    for (const entry of types) declareLibs(join(output, relative(join(ROOT, 'client/dist'), entry)))
    write(join(output, 'package.json'), '{ "type": "commonjs" }\n')
    rmSync(COMMONJS, { recursive: true, force: true })
    renameSync(output, COMMONJS)
  } finally {
    rmSync(modules, { recursive: true, force: true })
  }
}

/**
 * References the libs that the declarations use (`using`, error causes), so that users need neither a newer `target`
 * nor @types/node.
 */
function declareLibs(file) {
  const libs = ['esnext.disposable', 'es2022.error'].map((lib) => `/// <reference lib="${lib}" />\n`)
  writeFileSync(file, libs.join('') + readFileSync(file, 'utf8'))
}

/** Transpiles module by module, without type checks: the sources were checked when they were compiled. */
function toCommonJs(from, into) {
  const compilerOptions = {
    allowJs: true,
    noCheck: true,
    noResolve: true,
    types: [],
    removeComments: true,
    target: 'es2023',
    module: 'commonjs',
    moduleResolution: 'bundler',
    rootDir: '.',
    outDir: into,
  }
  writeFileSync(
    join(from, 'tsconfig.json'),
    JSON.stringify({ compilerOptions, include: ['**/*.js', '**/*.cjs'], exclude: [] }),
  )
  const tsc = createRequire(import.meta.url)
    .resolve('typescript/package.json')
    .replace('package.json', 'bin/tsc')
  const { status } = spawnSync(process.execPath, [tsc, '-p', from], { stdio: 'inherit' })
  if (status !== 0) throw new Error(`tsc exited with status ${status}`)
  for (const path of readdirSync(into, { recursive: true }).filter((path) => path.endsWith('.js')))
    writeFileSync(join(into, path), reindent(readFileSync(join(into, path), 'utf8'), /^server\b/.test(path)))
}

/** Assembles the `dist` folder of a workspace's tarball. */
export function assembleWorkspace(name, into) {
  if (name === 'client') {
    // The server that `testing` embeds is most of the package, so both module systems load its CommonJS build.
    gather(into, entriesOf('client'), { ...CLIENT, server: 'cjs/server' }, ['server'])
    shareTypes(into, '.')
    shimRequire(into, 'testing')
    minifyEmbedded(into)
  } else {
    const entries = name === 'server' ? [...entriesOf('server'), MAIN] : entriesOf(name)
    gather(into, [...entries, ...entries.map(typesOf)], { ...SERVER, [name]: '.' })
    if (name === 'server') copyConsole(into)
  }
}

/**
 * Minifies the CommonJS modules that have no ES twin, which only the embedded server uses. It keeps the names of files
 * and public methods, for stack traces, and the syntax in which Node finds a module's exports. The protocol's other
 * modules stay readable, and lose only a redundant list of their exports.
 */
function minifyEmbedded(into) {
  const { transformSync } = createRequire(join(ROOT, 'console/package.json'))('esbuild')
  const paths = readdirSync(join(into, 'cjs'), { recursive: true })
  for (const path of paths.filter((path) => /^(?:server|protocol)\b.*\.js$/.test(path))) {
    const file = join(into, 'cjs', path)
    // The compiler lists a module's exports a second time, before it assigns them.
    const source = readFileSync(file, 'utf8').replace(/^(?:exports\.\w+ = )+void 0;\n/gm, '')
    if (existsSync(join(into, path))) {
      writeFileSync(file, source)
      continue
    }
    // Node recognizes `export *` by the name of the compiler's helper, and other re-exports by their exact syntax.
    const names = source.includes('__exportStar') ? {} : { format: 'cjs', minifyIdentifiers: true }
    const minifySyntax = !source.includes('enumerable: true')
    writeFileSync(file, transformSync(source, { ...names, minifySyntax, minifyWhitespace: true }).code)
  }
}

/** Lets the entry point in `folder` load CommonJS from an ES module bundle; see client/transport/require-shim.ts. */
function shimRequire(into, folder) {
  cpSync(join(into, 'transport/require-shim.js'), join(into, folder, 'require-shim.js'))
  const entry = join(into, folder, 'index.js')
  write(entry, `import { removeRequireShim } from './require-shim.js';\n${readFileSync(entry)}removeRequireShim();\n`)
}

/** Assembles the `leasehold` package: the CLI with the server, and the client. */
export function assembleAll(into) {
  gather(into, [MAIN, ...entriesOf('client')], SERVER)
  shareTypes(into, 'client')
  copyConsole(into)
}

function copyConsole(into) {
  cpSync(join(ROOT, 'server/dist', CONSOLE), join(into, CONSOLE), { recursive: true })
}

/**
 * Adds the CommonJS build, and makes the ES modules in `folder` re-export its declarations. TypeScript compares classes
 * with private fields by declaration, so this makes `Client` the same type in both module systems.
 */
function shareTypes(into, folder) {
  const commonJs = join(into, 'cjs')
  cpSync(COMMONJS, commonJs, { recursive: true })
  for (const entry of entriesOf('client')) {
    const path = relative(join(ROOT, 'client/dist'), entry)
    const types = join(into, folder, typesOf(path))
    write(types, `export * from '${pathTo(join(commonJs, path), types)}'\n`)
  }
}
