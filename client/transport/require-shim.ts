/**
 * Defines a global `require` while `ws` loads. `ws` is CommonJS, and when esbuild bundles a program into one ES module
 * it keeps the `require` calls for Node's built-in modules. ES modules have no `require`, so the program would crash on
 * startup.
 */
import { createRequire } from 'node:module'

const scope = globalThis as { require?: unknown }
const installed = scope.require === undefined
// Any absolute path works, because only built-in modules are required.
if (installed) scope.require = createRequire(process.execPath)

export function removeRequireShim(): void {
  if (installed) delete scope.require
}
