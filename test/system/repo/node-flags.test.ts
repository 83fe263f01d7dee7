/** Every way of starting a server passes the same flags to Node. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { NODE_FLAGS } from '#server/cli/process/node-flags.js'
import t, { containing } from '#tap'

const read = (name: string) => readFileSync(join(import.meta.dirname, '../../../..', name), 'utf8')

t.test('npm start', async (t) => {
  const { start } = (JSON.parse(read('package.json')) as { scripts: { start: string } }).scripts
  t.equal(start, `node scripts/build.mjs && exec node ${NODE_FLAGS.join(' ')} dist/cli/main.js serve`)
})

t.test('the container', async (t) => {
  const [node, ...words] = JSON.parse(/^ENTRYPOINT (.*)$/m.exec(read('Dockerfile'))![1]!) as string[]
  t.equal(node, 'node')
  t.same(words.slice(0, -1), NODE_FLAGS)
})

t.test('the operations manual', async (t) => {
  t.match(read('docs/appendix/hosts.md'), containing(`\`${NODE_FLAGS.join(' ')}\``))
})
