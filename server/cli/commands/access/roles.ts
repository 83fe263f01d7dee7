/** `leasehold access role ...`, `access whoami` and `access check`: roles and permissions. */
import { hasRole, isNameless, type Role, type Rule, VERBS, type Verb } from '@leasehold/protocol'
import type { Answer } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { readRule, ruleText } from '../../flags/role-rules.js'
import { command, EXIT, type Io, UsageError } from '../../framework/command.js'
import { answerLine, pairs, table } from '../../io/output.js'
import { keyCommands } from './keys.js'

const ROLE = [{ name: 'ROLE', format: 'name' }] as const
const pathOf = (role: string): string => `/v1/access/roles/${encodeURIComponent(role)}`
const ruleLines = (rules: readonly Rule[]) => rules.map((rule) => ['allow', ruleText(rule)] as const)

function showRole(answer: Answer<Role>, json: boolean, io: Io): void {
  const { name, rules, principals } = answer.body
  const lines = [['role', name], ...ruleLines(rules), ['for', principals.join(' ') || 'nobody']] as const
  io.out(json ? answerLine(answer) : pairs(lines, io.color))
}

const set = command({
  name: 'access role set',
  summary: 'create or update a role',
  operands: ROLE,
  flags: {
    allow: {
      type: 'string',
      many: true,
      format: 'rule',
      value: 'VERBS[=PREFIX]',
      help: 'allow these verbs on names with this prefix, such as lease:read,hold=billing/; may be repeated',
    },
    for: {
      type: 'string',
      many: true,
      format: 'principals',
      value: 'PRINCIPAL,...',
      help: 'principals that have the role; a trailing * matches any suffix; may be repeated',
    },
    'for-nobody': { type: 'boolean', help: 'remove the role from all principals' },
    ...clientFlags,
  },
  validate: (settings) => {
    const named = settings.for.length > 0
    if (named && settings['for-nobody']) return ['--for and --for-nobody cannot be combined']
    return named || settings['for-nobody'] || settings.allow.length > 0
      ? []
      : ['--allow, --for or --for-nobody is required']
  },
  notes: [
    "--allow replaces all of the role's rules, and --for replaces all of its principals. An omitted flag changes nothing.",
    'A rule without a prefix applies to all names.',
    'Verbs: lease:read,hold,operate  quota:read,take,set  pool:read,join,set  history:read  cluster:read,operate  access:manage',
  ],
  async run({ settings, operands: [role = ''], io }) {
    const body = {
      ...(settings.allow.length > 0 && { rules: settings.allow.map(readRule) }),
      ...((settings.for.length > 0 || settings['for-nobody']) && {
        principals: settings.for.flatMap((some) => some.split(',')),
      }),
    }
    const http = connect(settings, io)
    const before = await http.ask<Partial<Role>>({ method: 'GET', path: pathOf(role), expect: [404] })
    const answer = await http.ask<Role>({ method: 'PUT', path: pathOf(role), body })
    const losers = before.body.principals?.filter((one) => !hasRole(one, answer.body)) ?? []
    if (losers.length > 0) io.err(`${role} was removed from: ${losers.join(' ')}\n`)
    return showRole(answer, settings.json, io)
  },
})

const get = command({
  name: 'access role get',
  summary: "show a role's rules and principals",
  operands: ROLE,
  flags: clientFlags,
  async run({ settings, operands: [role = ''], io }) {
    return showRole(await connect(settings, io).ask({ method: 'GET', path: pathOf(role) }), settings.json, io)
  },
})

const list = command({
  name: 'access role list',
  summary: 'list roles',
  operands: [],
  flags: clientFlags,
  async run({ settings, io }) {
    const answer = await connect(settings, io).ask<{ roles: Role[] }>({ method: 'GET', path: '/v1/access/roles' })
    const rows = answer.body.roles.map(({ name, principals, rules }) => [
      name,
      principals.join(' ') || '-',
      rules.map(ruleText).join(' '),
    ])
    await io.out(settings.json ? answerLine(answer) : table(['ROLE', 'FOR', 'ALLOW'], rows, io.color))
  },
})

const remove = command({
  name: 'access role delete',
  summary: 'delete a role',
  operands: ROLE,
  flags: clientFlags,
  async run({ settings, operands: [role = ''], io }) {
    const answer = await connect(settings, io).ask({ method: 'DELETE', path: pathOf(role) })
    io.out(settings.json ? answerLine(answer) : `deleted role ${role}\n`)
  },
})

interface Judged {
  readonly access: 'on' | 'off'
  readonly roles: readonly string[]
}

const OFF = 'authentication is disabled: every request is allowed'

const whoami = command({
  name: 'access whoami',
  summary: 'show your principal, roles and permissions',
  operands: [],
  flags: clientFlags,
  async run({ settings, io }) {
    type Body = Judged & { principal: string; by: string; keyId: string | null; rules: Rule[] }
    const answer = await connect(settings, io).ask<Body>({ method: 'GET', path: '/v1/access/whoami' })
    const { access, principal, by, keyId, roles, rules } = answer.body
    const rights = [['by', `${by} ${keyId ?? ''}`], ['roles', roles.join(' ') || 'none'], ...ruleLines(rules)] as const
    const lines = [['principal', principal], ...(access === 'on' ? rights : [['roles', OFF] as const])] as const
    io.out(settings.json ? answerLine(answer) : pairs(lines, io.color))
  },
})

const check = command({
  name: 'access check',
  summary: 'check whether a principal has a permission',
  operands: [
    { name: 'PRINCIPAL', format: 'principal' },
    { name: 'VERB', choices: VERBS },
    { name: 'NAME', format: 'prefix', optional: true },
  ],
  flags: clientFlags,
  notes: [
    'VERB is a permission such as lease:hold. Without NAME, checks whether it is granted on all names.',
    'Exits 0 if it is allowed, and 1 if not.',
  ],
  async run({ settings, operands: [principal = '', verb = '', name = ''], io }) {
    if (name !== '' && isNameless(verb as Verb)) throw new UsageError([`NAME: ${verb} does not take a name`])
    const path = `/v1/access/check?${new URLSearchParams({ principal, verb, name })}`
    const answer = await connect(settings, io).ask<Judged & { allowed: boolean }>({ method: 'GET', path })
    const { access, allowed, roles } = answer.body
    const why = access === 'on' ? `by the role ${roles.join(', and by ')}` : OFF
    io.out(settings.json ? answerLine(answer) : allowed ? `yes, ${why}\n` : `no: no role of ${principal} allows it\n`)
    return allowed ? EXIT.ok : EXIT.rejected
  },
})

export const accessCommands = [...keyCommands, set, get, list, remove, whoami, check]
