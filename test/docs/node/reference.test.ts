import { join } from 'node:path'
import t, { containing, type Test } from '#tap'
import { readExports } from './declarations.js'
import { renderReference } from './reference.js'

const SAMPLE = `
export {}
type Mode = 'a' | 'b'
/** Common options. */
export interface Common {
  /**
   * The limit.
   * @defaultValue \`1\`
   */
  readonly limit?: number | undefined
}
/** Options of {@link Tool.run}. */
export interface RunOptions extends Common {
  /** The mode. */
  readonly mode: Mode
  /** The items. */
  readonly items: readonly {
    /** Its key. */
    readonly key: string
  }[]
}
/** A tool. */
export declare class Tool {
  #private
  /** Internal. */
  reset(): void
  /**
   * Runs it.
   * @throws if it breaks.
   */
  run(options: RunOptions): void
}`

const read = (test: Test, text: string) => readExports({ main: join(test.testdir({ 'a.d.ts': text }), 'a.d.ts') })
const outline = (names: string[], hubs: string[] = []) => ({ hubs, shared: [], regions: { all: names } })

t.test('options follow their method, and an inherited one is described once', async (t) => {
  const exports = read(t, SAMPLE)
  t.same(renderReference(exports, outline(['Tool', 'Common'])).all!.split('\n\n'), [
    '### `class Tool`',
    'A tool.',
    'Methods: [`run`](#toolrun).',
    '### `tool.run()`',
    '```text syntax\ntool.run(options: RunOptions): void\n```',
    'Runs it.',
    '- Throws: if it breaks.',
    'Types: [`RunOptions`](#interface-runoptions).',
    '#### `interface RunOptions`',
    'Options of [`tool.run()`](#toolrun).',
    [
      '| field | type | description |',
      '|---|---|---|',
      "| `mode` | `'a' \\| 'b'` | The mode. |",
      '| `items` | `object[]` | The items. |',
      '| `items[].key` | `string` | Its key. |',
      '| `limit?` | `number` | The limit. Default: `1`. |',
    ].join('\n'),
    '### `interface Common`',
    'Common options.',
    '- `limit`: as in [`RunOptions`](#interface-runoptions).',
  ])
  t.throws(() => renderReference(exports, outline(['Tool'])), /Common has no place/)
  t.throws(() => renderReference(exports, outline(['Tool', 'Common'], ['Tool'])), /Tool.run has no place/)
  t.throws(() => renderReference(exports, outline(['Tool', 'Tool.reset'])), /Tool.reset, which is not public/)
})

t.test('an export, a method or a field without a description is an error, and so is a broken link', async (t) => {
  const exports = read(
    t,
    SAMPLE.replaceAll(/A tool\.|Runs it\.|The mode\.|Its key\./g, '').replace('Tool.run}', 'Gone}'),
  )
  const render = () => renderReference(exports, outline(['Tool', 'Common']))
  for (const name of ['Tool', 'Tool.run', 'RunOptions.mode', 'RunOptions.items[].key'])
    t.throws(render, containing(`\n${name} has no description`))
  t.throws(render, /RunOptions links to Gone/)
})
