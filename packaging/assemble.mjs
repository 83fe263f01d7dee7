/**
 * What each package holds when it is installed: its own compiled code and its siblings', as ES modules, and the client's
 * as CommonJS too, for programs that `require` it (jest; Node before 20.19 and 22.12 can require no ES module).
 */
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, relative } from 'node:path'
import { entriesOf, gather, pathTo, ROOT, typesOf, write } from './gather.mjs'

const CLIENT = { client: '.', protocol: 'protocol', server: 'server' }
const SERVER = { server: '.', client: 'client', protocol: 'protocol' }
const MAIN = join(ROOT, 'server/dist/cli/main.js')
/** Where the client's CommonJS modules stand, in the repository as in a tarball: beside its ES modules. */
const COMMONJS = join(ROOT, 'client/dist/cjs')

/** The client as CommonJS modules, whole, with the types of what it exports. They are there at once, or not at all. */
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

/** Names what the types need of the language (`using`, causes of errors), so that a program needs neither a newer target nor @types/node. */
function declareLibs(file) {
  const libs = ['esnext.disposable', 'es2022.error'].map((lib) => `/// <reference lib="${lib}" />\n`)
  writeFileSync(file, libs.join('') + readFileSync(file, 'utf8'))
}

/** Module by module. Their types were checked when they were compiled. */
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
}

/** What the tarball of a workspace has in `dist`. */
export function assembleWorkspace(name, into) {
  if (name === 'client') {
    gather(into, entriesOf('client'), CLIENT)
    shareTypes(into, '.')
  } else {
    const entries = name === 'server' ? [...entriesOf('server'), MAIN] : entriesOf(name)
    gather(into, [...entries, ...entries.map(typesOf)], { ...SERVER, [name]: '.' })
  }
}

/** The package `leasehold`: the command with the server, and the client. */
export function assembleAll(into) {
  gather(into, [MAIN, ...entriesOf('client')], SERVER)
  shareTypes(into, 'client')
}

/**
 * Adds the CommonJS modules, and has the ES modules in `folder` take their types from there: so a Client is the same type in a
 * program of either kind, although TypeScript compares classes with private fields by where they are declared.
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
