/** An index from each quota to those that link to it: its children, and the per-key quotas that map a key to it. */
import type { QuotaSpec } from '@leasehold/protocol'
import { SetMap } from '../collections/set-map.js'

interface Source {
  readonly name: string
  readonly spec: QuotaSpec
  /** Increases in the order in which the quotas were first set. */
  readonly order: number
  /** A deleted quota is no dependent, but its outstanding tokens still count in its ancestors. */
  readonly deleted: boolean
}

const targetsOf = ({ parent, keys }: QuotaSpec): string[] => [
  ...(parent === null ? [] : [parent]),
  ...keys.map(([, target]) => target),
]

export class QuotaLinks {
  readonly #sources = new Map<string, Source>()
  readonly #byTarget = new SetMap<string, Source>()
  /** By parent, the sum of its children's guarantees, unless that is 0. */
  readonly #guaranteed = new Map<string, number>()
  #nextOrder = 0

  constructor(specs: Iterable<readonly [string, QuotaSpec]> = []) {
    for (const [name, spec] of specs) this.set(name, spec)
  }

  /** Replaces the quota's links. Null removes the quota. */
  set(name: string, spec: QuotaSpec | null, deleted = false): void {
    const before = this.#sources.get(name)
    if (before !== undefined) {
      for (const target of targetsOf(before.spec)) this.#byTarget.delete(target, before)
      this.#addGuarantee(before, -1)
    }
    if (spec === null) {
      this.#sources.delete(name)
      return
    }
    const source = { name, spec, order: before?.order ?? this.#nextOrder++, deleted }
    this.#sources.set(name, source)
    for (const target of targetsOf(spec)) this.#byTarget.add(target, source)
    this.#addGuarantee(source, 1)
  }

  /** The oldest quota that links to this one, or null. */
  firstDependent(name: string): string | null {
    let first: Source | undefined
    for (const one of this.#byTarget.get(name))
      if (!one.deleted && (first === undefined || one.order < first.order)) first = one
    return first?.name ?? null
  }

  /** The sum of the `guaranteedPercent` of the quota's children. */
  guaranteedPercent(parent: string): number {
    return this.#guaranteed.get(parent) ?? 0
  }

  /** The number of levels below the quota. */
  height(name: string): number {
    let height = 0
    for (const child of this.#children(name)) if (!child.deleted) height = Math.max(height, 1 + this.height(child.name))
    return height
  }

  /** The quota and its descendants, including deleted ones. */
  subtree(name: string): string[] {
    return [name, ...this.#children(name).flatMap((child) => this.subtree(child.name))]
  }

  #children(name: string): Source[] {
    return [...this.#byTarget.get(name)].filter(({ spec }) => spec.parent === name)
  }

  #addGuarantee({ spec: { parent, guaranteedPercent }, deleted }: Source, sign: 1 | -1): void {
    if (parent === null || deleted) return
    const percent = this.guaranteedPercent(parent) + sign * guaranteedPercent
    if (percent === 0) this.#guaranteed.delete(parent)
    else this.#guaranteed.set(parent, percent)
  }
}
