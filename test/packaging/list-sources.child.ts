/**
 * A preload that prints to stderr, on exit, the folders of the source files that the process loaded. For a bundle, they
 * come from its source map.
 */
import { existsSync, readFileSync } from 'node:fs'
import { Session } from 'node:inspector'

function sourcesOf(script: string): string[] {
  const map = new URL(`${script}.map`)
  return existsSync(map) ? JSON.parse(readFileSync(map, 'utf8')).sources : [script]
}

process.on('exit', () => {
  const folders = new Set<string>()
  const session = new Session()
  session.connect()
  session.on('Debugger.scriptParsed', ({ params: { url } }) => {
    if (url.startsWith('file:'))
      for (const source of sourcesOf(url)) folders.add(new URL('.', new URL(source, url)).href)
  })
  // Reports every loaded script, synchronously.
  session.post('Debugger.enable')
  session.disconnect()
  console.error([...folders].join('\n'))
})
