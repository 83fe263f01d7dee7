/**
 * `ws` is CommonJS. A bundler that makes one ES module of a program (esbuild) leaves it its calls of `require` for Node's own
 * modules, and ES modules have no `require`: the program would end as it starts. So one is lent, while `ws` is loaded.
 */
import { createRequire } from 'node:module'

const scope = globalThis as { require?: unknown }
const installed = scope.require === undefined
// Any absolute path will do: Node's own modules are the same everywhere.
if (installed) scope.require = createRequire(process.execPath)

export function removeRequireShim(): void {
  if (installed) delete scope.require
}
