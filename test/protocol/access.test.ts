/** Access rules, principals and credentials: authorization, validation and encoding. */
import { deepStrictEqual } from 'node:assert'
import {
  checkCredential,
  checkKeyId,
  checkOwner,
  checkPrincipal,
  checkRule,
  credentialIn,
  hasKeyExpired,
  hasRole,
  isInRange,
  parseScope,
  Rights,
  type Rule,
  rightsOfRules,
  ruleFields,
  rulesOfFields,
  scopeText,
  secretlessPath,
  VERBS,
  withoutSecrets,
} from '@leasehold/protocol'
import t from '#tap'
import fc from '../support/fast-check.js'

const KEY = `lh_${'k'.repeat(43)}`
const TOKEN = `eyJ${'h'.repeat(20)}.${'p'.repeat(20)}.s`

t.test('a name is allowed if and only if a rule covers it, and is then in exactly one listed range', async (t) => {
  // `-` sorts between a name and those under it.
  const texts = fc.string({ unit: fc.constantFrom('a', '-', '/'), maxLength: 3 })
  const verbs = fc.subarray(VERBS.slice(0, 2))
  const named = fc.record({ prefix: texts.map((text) => `a${text.slice(1)}/`), includeName: fc.constant(true), verbs })
  const rules = fc.array(fc.oneof(fc.record({ prefix: texts, includeName: fc.constant(false), verbs }), named))
  const property = fc.property(rules, texts, texts, (rules, requested, rest) => {
    const rights = new Rights([{ name: 'r', version: 1, principals: [], rules }])
    const name = requested + rest
    const allowed = rules.some(
      ({ prefix, includeName, verbs }) =>
        verbs.includes('lease:read') && (includeName ? `${name}/` : name).startsWith(prefix),
    )
    const within = rights.within('lease:read', requested)
    const once = within.filter((range) => isInRange(name, range)).length === Number(allowed)
    const starts = within.map(({ prefix }) => prefix)
    return rights.may('lease:read', name) === allowed && once && starts.join() === starts.toSorted().join()
  })
  await t.resolves(fc.assert(property, { numRuns: 1_000 }))
  t.same(
    ['a', 'ab', 'b:', 'b:c', 'b'].filter((one) => hasRole(one, { principals: ['a', 'b:*'] })),
    ['a', 'b:', 'b:c'],
  )
})

t.test('a name covers itself and the names under it, and only a * reaches longer ones', async (t) => {
  const names = ['a', 'a/b', 'a-b', 'ab', 'b']
  const scopes = ['a', 'a/', 'a*', 'a/b*']
  for (const [text, allowed, covered] of [
    ['a', 'a a/b', 'a a/ a/b*'],
    ['a/', 'a/b', 'a/ a/b*'],
    ['a/*', 'a/b', 'a/ a/b*'],
    ['a*', 'a a/b a-b ab', 'a a/ a* a/b*'],
    ['', 'a a/b a-b ab b', 'a a/ a* a/b*'],
  ] as const) {
    const rights = rightsOfRules([{ ...parseScope(text, 'it'), verbs: ['quota:set'] }])
    t.equal(names.filter((name) => rights.may('quota:assign', name)).join(' '), allowed)
    t.equal(scopes.filter((scope) => rights.mayAll('quota:set', parseScope(scope, 'it'))).join(' '), covered)
  }
  t.throws(() => parseScope('*', 'it'), /needs the start of a name/)
  t.throws(() => parseScope('a/*/b', 'it'), /only at its end/)
  for (const start of ['team-', 'a/b_', 'a.', 'job:']) t.throws(() => parseScope(start, 'it'), /add a \*/)
  t.throws(() => parseScope('a/..', 'it'), /must not have a segment/)
  t.throws(() => checkRule({ prefix: 'a', includeName: true, verbs: ['lease:read'] }), /ends in \//)
  t.throws(() => checkRule({ prefix: '/', includeName: true, verbs: ['lease:read'] }), /must not be empty/)
})

t.test('every valid rule survives its text and its encoding', async (t) => {
  const segment = fc.constantFrom('a', '-', '.b', '.', '', 'x'.repeat(255))
  const prefix = fc.array(segment, { maxLength: 3 }).map((segments) => segments.join('/'))
  const verbs = fc.subarray(VERBS.slice(0, 10), { minLength: 1 })
  const property = fc.property(fc.record({ prefix, includeName: fc.boolean(), verbs }), (given) => {
    let rule: Rule
    try {
      rule = checkRule(given)
    } catch {
      return fc.pre(false)
    }
    const parsed = { ...parseScope(scopeText(rule), 'it'), verbs: rule.verbs }
    deepStrictEqual([parsed, ...rulesOfFields(ruleFields([rule]))], [rule, rule])
  })
  await t.resolves(fc.assert(property, { numRuns: 500 }))
})

t.test('valid rules and principals are normalized, and invalid ones are rejected with the reason', async (t) => {
  t.same(checkRule({ prefix: '', verbs: ['access:manage', 'lease:read', 'lease:read'] }).verbs, [
    'lease:read',
    'access:manage',
  ])
  t.same([checkPrincipal('jwt:a|*'), checkOwner('a@b'), checkKeyId('a'.repeat(16))], ['jwt:a|*', 'a@b', 'a'.repeat(16)])
  t.throws(() => checkRule({ prefix: 'a/*', verbs: ['lease:read'] }), /must not end in \*/)
  t.throws(() => checkRule({ prefix: 'a', verbs: [] }), /needs at least one verb/)
  t.throws(() => checkRule({ prefix: 'a', verbs: ['hold'] }), /one of lease:read/)
  t.throws(() => checkRule({ prefix: 'a', verbs: ['cluster:read'] }), /applies to the whole cluster/)
  for (const wrong of ['', 'a b', 'a*b', 'a'.repeat(256), KEY]) t.throws(() => checkPrincipal(wrong), /principal must/)
  for (const wrong of ['cert:a', 'jwt:a']) t.throws(() => checkOwner(wrong), /cannot have API keys/)
  t.throws(() => checkKeyId(KEY), /not the key itself$/)
})

t.test(
  'credential files may have outer white space, truncated ones are rejected, and secrets are never echoed',
  async (t) => {
    for (const secret of [KEY, TOKEN]) {
      for (const text of [secret, `\ufeff ${secret}\r\n\n`]) t.equal(credentialIn(text, 'f'), secret)
      t.throws(() => credentialIn(secret.slice(0, 40), 'f'), /^f: is truncated/)
      t.throws(() => credentialIn(`Bearer ${secret}`, 'f'), /^f: must contain only an API key or a JWT$/)
      t.throws(() => checkCredential(`${secret}\n`), /line breaks$/)
      t.match(secretlessPath(secret), /^\(a secret/)
      t.equal(withoutSecrets(`"${secret}": no`), '"[redacted]": no')
    }
    t.throws(() => credentialIn('\n', 'f'), /^f: is empty/)
    t.equal(secretlessPath('keys/admin.key'), 'keys/admin.key')
  },
)

t.test('a key has expired from its expiry on, and at any time once it is marked', async (t) => {
  const key = { id: 'i', hash: 'h', principal: 'p', createdBy: 'c', createdMs: 0 }
  const at = (more: object) => [0, 999, 1_000].map((wallMs) => hasKeyExpired({ ...key, ...more }, wallMs))
  t.same(at({}), [false, false, false])
  t.same(at({ expiresMs: 1_000 }), [false, false, true])
  t.same(at({ expiresMs: 1_000, expired: true }), [true, true, true])
})
