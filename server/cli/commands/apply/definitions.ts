/** Merges the documents of all files into one definition per name. */
import { checkName, type PoolSpec, type QuotaSpec } from '@leasehold/protocol'
import { type Position, type Problems, positionText, type YamlEntry, type YamlNode } from '../../io/yaml-file.js'
import { FieldReader } from './field-reader.js'
import type { Kind } from './kind.js'
import { POOLS } from './pool-kind.js'
import { QUOTAS } from './quota-kind.js'
import { ROLES, type RoleSpec } from './role-kind.js'

export interface Definition<Spec> {
  /** Undefined if the definition has a problem. */
  readonly spec: Spec | undefined
  /** Reports further problems with it. */
  readonly reader: FieldReader
}

/** One kind's definitions in all files. */
export interface Section<Spec> {
  readonly at: Position
  readonly byName: ReadonlyMap<string, Definition<Spec>>
}

/** A section is null if no file declares its kind. `quotas: {}` declares quotas, but a blank `quotas:` does not. */
export interface Definitions {
  readonly quotas: Section<QuotaSpec> | null
  readonly pools: Section<PoolSpec> | null
  readonly roles: Section<RoleSpec> | null
}

export function readDefinitions(documents: readonly YamlNode[], problems: Problems): Definitions {
  const tops = documents.flatMap((document) => {
    // As in Compose files, keys that start with x- only hold anchors.
    const keys = document.kind === 'map' ? [...document.entries.keys()] : []
    const extensions = keys.filter((key) => key.startsWith('x-'))
    return problems.map(document, 'the top level', ['quotas', 'pools', 'roles', ...extensions]) ?? []
  })
  return {
    quotas: readSection(QUOTAS, tops, problems),
    pools: readSection(POOLS, tops, problems),
    roles: readSection(ROLES, tops, problems),
  }
}

function readSection<Spec>(
  kind: Kind<Spec>,
  tops: readonly ReadonlyMap<string, YamlEntry>[],
  problems: Problems,
): Section<Spec> | null {
  const parts = tops.flatMap((top) => top.get(kind.plural) ?? []).filter(({ value }) => value.kind !== 'null')
  const byName = new Map<string, Definition<Spec>>()
  for (const part of parts)
    for (const [name, { at, value }] of problems.map(part.value, kind.plural) ?? []) {
      const reader = new FieldReader(problems, `${kind.noun} ${name}`, at)
      const first = byName.get(name)
      const spec = kind.read(value, reader)
      reader.attempt(at, () => checkName(name, 'the name'))
      if (first === undefined) byName.set(name, { spec: reader.failed ? undefined : spec, reader })
      else reader.report(at, `is defined twice; first at ${positionText(first.reader.at())}`)
    }
  return parts[0] === undefined ? null : { at: parts[0].at, byName }
}
