/** The permissions that a quota change needs on other quotas. */
import { checkQuotaSpec, missingQuotaRight, type QuotaSpec, Rights, type Verb } from '@leasehold/protocol'
import t from '#tap'

const spec = (more: object = {}): QuotaSpec => checkQuotaSpec({ bandwidths: [{ tokens: 1, perMs: 1_000 }], ...more })
const CHILD = { parent: 'org' }

interface Case {
  readonly title: string
  readonly before?: object
  /** Null: the quota is deleted. */
  readonly after: object | null
  /** What the caller may do with `org`. */
  readonly verb?: Verb
  readonly missing: RegExp | null
}

const CASES: readonly Case[] = [
  { title: 'a new rate', before: CHILD, after: { ...CHILD, bandwidths: [{ tokens: 9, perMs: 1 }] }, missing: null },
  { title: 'a new child', after: CHILD, missing: /^lacks quota take on org$/ },
  { title: 'a new child, with take', after: CHILD, verb: 'quota:take', missing: null },
  { title: 'a larger weight', before: CHILD, after: { ...CHILD, weight: 9 }, missing: /^lacks quota take on org$/ },
  { title: 'detaching', before: CHILD, after: {}, missing: /^lacks quota set on a parent quota,/ },
  { title: 'detaching, with read', before: CHILD, after: {}, verb: 'quota:read', missing: /^lacks quota set on org,/ },
  { title: 'detaching, with set', before: CHILD, after: {}, verb: 'quota:set', missing: null },
  { title: 'deleting', before: CHILD, after: null, missing: /^lacks quota set/ },
  { title: 'turning shadow on', before: CHILD, after: { ...CHILD, shadow: true }, missing: /^lacks quota set/ },
  { title: 'staying in shadow', before: { ...CHILD, shadow: true }, after: { ...CHILD, shadow: true }, missing: null },
  { title: 'mapping a key', after: { perKey: true, keys: [['k', 'org']] }, missing: /^lacks quota take on org$/ },
  {
    title: 'keeping a mapped key',
    before: { perKey: true, keys: [['k', 'org']] },
    after: { perKey: true, keys: [['k', 'org']] },
    missing: null,
  },
]

for (const { title, before, after, verb, missing } of CASES) {
  t.test(title, async (t) => {
    const rules = verb === undefined ? [] : [{ prefix: 'org', verbs: [verb] }]
    const rights = new Rights([{ name: 'tenant', version: 1, principals: [], rules }])
    const quotas = new Map([
      ['org', spec()],
      ['own', before && spec(before)],
    ])
    const found = missingQuotaRight(rights, (name) => quotas.get(name), 'own', after && spec(after))
    if (missing === null) t.equal(found, null)
    else t.match(found, missing)
  })
}
