import t from '#tap'
import { manualPages, stepsOfPage } from './pages.js'
import { stepsOf } from './steps.js'

const page = (...blocks: readonly (readonly [fence: string, text: string])[]) =>
  blocks.map(([fence, text]) => `\`\`\`${fence}\n${text}\n\`\`\``).join('\n')

t.test('every block in the manual is an example that runs, or is marked as something else', async (t) => {
  for (const path of manualPages()) t.doesNotThrow(() => stepsOfPage(path), path)
})

t.test('blocks become steps', async (t) => {
  const markdown = page(
    ['sh clone', 'npm ci\nnpm run bench -- lease'],
    ['js', '// a.mjs\nconsole.log(1)'],
    ['json b.json', '{}'],
    ['sh', 'node a.mjs b.json'],
    ['text', '1'],
    ['text syntax', 'a + b'],
  )
  t.match(stepsOf(markdown, ['bench']), [{ name: 'a.mjs' }, { name: 'b.json' }, { kind: 'run' }, { kind: 'output' }])
  t.strictSame(stepsOf(page(['sh host', 'docker compose up']), []), [])
  t.match(stepsOf('1. Step\n   ```sh\n   true\n   ```', []), [{ kind: 'run', text: /^true$/ }])
})

t.test('an example that would go untested is rejected', async (t) => {
  t.throws(() => stepsOf(page(['js', 'console.log(1)']), []), /cannot test a "js" block/)
  t.throws(() => stepsOf(page(['', 'ls']), []), /cannot test a "" block/)
  t.throws(() => stepsOf(page(['js', '// a.mjs\nconsole.log(1)']), []), /no later block uses a\.mjs/)
  t.throws(() => stepsOf(page(['text', 'client.close()']), []), /output must follow/)
  t.throws(() => stepsOf(page(['sh clone', 'leasehold status']), []), /not an npm command/)
  t.throws(() => stepsOf(page(['sh clone', 'npm run gone']), ['bench']), /not an npm command/)
})
