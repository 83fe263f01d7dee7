/**
 * Errors of one kind know each other across copies of this library. A process has two where one part of a program
 * imports it and another requires it, or where it comes with two packages; `instanceof` alone would tell them apart.
 */

type ErrorClass = abstract new (...args: never[]) => Error

/** From now on `error instanceof kind` holds for what any copy's class of that name made. Classes derived from it are judged as ever. */
export function brandError(kind: ErrorClass, name: string): void {
  const mark = Symbol.for(`leasehold.${name}`)
  Object.defineProperty(kind.prototype, mark, { value: true })
  Object.defineProperty(kind, Symbol.hasInstance, {
    value(this: unknown, error: unknown): boolean {
      if (this !== kind) return Function.prototype[Symbol.hasInstance].call(this as ErrorClass, error)
      return typeof error === 'object' && error !== null && mark in error
    },
  })
}
