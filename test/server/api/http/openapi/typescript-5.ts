/**
 * A module resolution hook for openapi-typescript, which prints its output with the compiler API that TypeScript 7 no
 * longer has. It gets the TypeScript 5 that tap already installs, instead of one more copy.
 */
import type { ResolveHook } from 'node:module'

export const resolve: ResolveHook = async (specifier, context, next) => {
  if (specifier !== 'typescript') return next(specifier, context)
  const tap = await next('@tapjs/test', context)
  return next(specifier, { ...context, parentURL: tap.url })
}
