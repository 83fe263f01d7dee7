/** Before the tests: removes the output of deleted tests, builds, and rebuilds tap without its TypeScript loader. */
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'

const run = (command, args) => execFileSync(command, args, { stdio: 'inherit', shell: process.platform === 'win32' })

// The compiler never deletes stale output, and the runner would run it. If there is none, the last build is reused.
const outputs = existsSync('test/dist') ? readdirSync('test/dist', { recursive: true }) : []
if (outputs.some((file) => file.endsWith('.js') && !existsSync(`test/${file.replace(/\.js$/, '.ts')}`)))
  rmSync('test/dist', { recursive: true, force: true })
// `npm cit` has just built everything.
if (process.env.npm_command === 'install-ci-test' && existsSync('test/dist')) run('npx', ['tsc', '-b'])
else run('npm', ['run', '--silent', 'build'])
const built = 'node_modules/@tapjs/test/test-built/dist/esm/index.js'
if (!existsSync(built) || readFileSync(built, 'utf8').includes('@tapjs/typescript')) run('npx', ['tap', 'build'])
