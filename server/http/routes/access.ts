/** The routes of keys and roles. Must never show a hash, nor a key but in the answer that made it. */
import {
  type AccessChange,
  type AccessKey,
  checkKeyId,
  checkName,
  checkOwner,
  checkPrefix,
  checkPrincipal,
  checkRule,
  checkVerb,
  errorOfWire,
  OK,
  OP,
  ProtocolError,
  Rights,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { hashOf, newKey, principalOfCertificate } from '../../access/index.js'
import type { AppliedState } from '../../replica/index.js'
import type { App } from '../app.js'
import type { Context } from '../context.js'
import { askerOf } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { callerOf } from '../request/authenticate.js'
import { sendBody } from '../request/content-negotiation.js'
import {
  Checked,
  CheckQuery,
  InitBody,
  Key,
  KeyBody,
  KeyIdParams,
  Keys,
  KeysQuery,
  NewKey,
  Role,
  RoleBody,
  Roles,
  WhoAmI,
} from '../schemas/access.js'
import { NameParams, NoQuery, responses } from '../schemas/common.js'

const CHANGES = [
  'ACCESS_CONFLICT',
  'UNSUPPORTED_MEDIA_TYPE',
  'TOO_LARGE',
  'LIMIT_REACHED',
  'NO_QUORUM',
  'UPGRADE_PENDING',
  'OUTCOME_UNKNOWN',
] as const
const CHANGING = { op: OP.accessChange, needs: 'access:manage' } as const
const READING = { op: 'access', needs: 'access:manage' } as const
const OWN = { op: 'access', needs: 'principal' } as const

export function accessRoutes(app: App, context: Context): void {
  initRoute(app, context)
  keyRoutes(app, context)
  roleRoutes(app, context)
  askingRoutes(app, context)
}

function initRoute(app: App, context: Context): void {
  app.post(
    '/v1/access/init',
    {
      config: { ...CHANGING, enablesAuth: true },
      preValidation: async (request) => {
        if (request.body === undefined) request.body = {}
      },
      schema: {
        summary: 'Switch access on, for good, and make the key of admin',
        querystring: NoQuery,
        body: InitBody,
        response: responses({ 200: NewKey }, CHANGES),
      },
    },
    (request, reply) => {
      const { visitor } = callerOf(context, request)
      // Access is still off, and yet it is known who does this.
      if (request.span.pass.proof === null && visitor?.fault === null)
        request.span.principal = principalOfCertificate(visitor.certificate!)
      const { hash, shown } = keyFor(request.body)
      return change(context, request, reply, { kind: 'init', hash }, shown)
    },
  )
}

function keyRoutes(app: App, context: Context): void {
  app.post(
    '/v1/access/keys',
    {
      config: CHANGING,
      schema: {
        summary: 'Make a key for a principal',
        querystring: NoQuery,
        body: KeyBody,
        response: responses({ 200: NewKey }, [...CHANGES, 'ROLE_NOT_FOUND']),
      },
    },
    (request, reply) => {
      const owner = checkOwner(request.body.principal)
      const roles = (request.body.roles ?? []).map((role) => checkName(role, 'role'))
      const { hash, shown } = keyFor(request.body)
      return change(context, request, reply, { kind: 'keyCreate', hash, owner, roles }, shown)
    },
  )
  app.get(
    '/v1/access/keys',
    {
      config: READING,
      schema: {
        summary: 'Whose keys there are',
        querystring: KeysQuery,
        response: responses({ 200: Keys }, ['NO_QUORUM']),
      },
    },
    (request, reply) =>
      read(context, request, reply, (access) => {
        const { principal } = request.query
        const keys = access.keys().filter((key) => principal === undefined || key.principal === principal)
        return { keys: keys.sort((a, b) => a.createdMs - b.createdMs).map(keyBody) }
      }),
  )
  app.delete(
    '/v1/access/keys/:id',
    {
      config: CHANGING,
      schema: {
        summary: 'Revoke a key, and end its sessions',
        params: KeyIdParams,
        querystring: NoQuery,
        response: responses({ 200: Key }, [...CHANGES, 'KEY_NOT_FOUND']),
      },
    },
    (request, reply) =>
      change(context, request, reply, { kind: 'keyRevoke', id: checkKeyId(request.params.id) }, keyBody),
  )
}

function roleRoutes(app: App, context: Context): void {
  const named = { params: NameParams, querystring: NoQuery }
  const itself = (role: object) => role
  app.put(
    '/v1/access/roles/:name',
    {
      config: CHANGING,
      schema: {
        summary: 'Make a role, or change it',
        ...named,
        body: RoleBody,
        response: responses({ 200: Role }, [...CHANGES, 'ROLE_NOT_FOUND']),
      },
    },
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const rules = request.body.rules?.map(checkRule) ?? null
      const principals = request.body.principals?.map(checkPrincipal) ?? null
      return change(context, request, reply, { kind: 'roleSet', name, rules, principals }, itself)
    },
  )
  app.get(
    '/v1/access/roles/:name',
    {
      config: READING,
      schema: { summary: 'A role', ...named, response: responses({ 200: Role }, ['ROLE_NOT_FOUND', 'NO_QUORUM']) },
    },
    (request, reply) =>
      read(context, request, reply, (access) => {
        const role = access.role(checkName(request.params.name, 'name'))
        if (role === null) throw new ProtocolError('ROLE_NOT_FOUND', `there is no role ${request.params.name}`)
        return role
      }),
  )
  app.get(
    '/v1/access/roles',
    {
      config: READING,
      schema: { summary: 'All roles', querystring: NoQuery, response: responses({ 200: Roles }, ['NO_QUORUM']) },
    },
    (request, reply) => read(context, request, reply, (access) => ({ roles: access.roles() })),
  )
  app.delete(
    '/v1/access/roles/:name',
    {
      config: CHANGING,
      schema: {
        summary: 'Delete a role',
        ...named,
        response: responses({ 200: Role }, [...CHANGES, 'ROLE_NOT_FOUND']),
      },
    },
    (request, reply) =>
      change(context, request, reply, { kind: 'roleDelete', name: checkName(request.params.name, 'name') }, itself),
  )
}

function askingRoutes(app: App, context: Context): void {
  app.get(
    '/v1/access/whoami',
    {
      config: OWN,
      schema: { summary: 'Who asks, and what he may', querystring: NoQuery, response: responses({ 200: WhoAmI }) },
    },
    async (request, reply) => {
      // Without a quorum it tells what this member goes by.
      await context.replica.readBarrier().catch(() => {})
      request.span.pass.demandValid()
      const { on } = context.replica.state.access
      const { principal, proof, rights } = request.span.pass
      const roles = on ? rights.roles.map(({ name }) => name) : []
      const rules = rights.roles.flatMap((role) => role.rules)
      const shown = { by: proof?.by ?? null, keyId: proof?.key ?? null }
      sendBody(reply, request.span.medium, 200, { access: on ? 'on' : 'off', principal, ...shown, roles, rules })
      return reply
    },
  )
  app.get(
    '/v1/access/check',
    {
      config: OWN,
      schema: {
        summary: 'Whether a principal may do something',
        description: 'Asking about others needs access:manage.',
        querystring: CheckQuery,
        response: responses({ 200: Checked }, ['NO_QUORUM']),
      },
    },
    (request, reply) =>
      read(context, request, reply, (access) => {
        const { query, span } = request
        if (query.principal !== span.principal) span.pass.demand('access:manage', '')
        const [verb, name] = [checkVerb(query.verb), checkPrefix(query.name ?? '', 'name')]
        const { roles } = access.rightsOf(checkPrincipal(query.principal))
        const allowing = roles.filter((role) => new Rights([role]).may(verb, name)).map((role) => role.name)
        return { access: access.on ? 'on' : 'off', allowed: !access.on || allowing.length > 0, roles: allowing }
      }),
  )
}

/** The caller's own key, or a new one that the answer shows. */
function keyFor({ hash }: { readonly hash?: string }) {
  if (hash !== undefined) return { hash, shown: keyBody }
  const key = newKey()
  return { hash: hashOf(key), shown: (kept: AccessKey) => ({ ...keyBody(kept), key }) }
}

function keyBody({ id, principal, createdBy, createdMs }: AccessKey): object {
  return { id, principal, createdBy, createdAt: new Date(createdMs).toISOString() }
}

async function change<About>(
  context: Context,
  request: FastifyRequest,
  reply: FastifyReply,
  change: AccessChange,
  shown: (about: About) => object,
): Promise<FastifyReply> {
  const { principal, pass, medium } = request.span
  // The machine cannot tell: by its turn somebody else may have switched access on.
  if (pass.proof === null && change.kind !== 'init')
    throw new ProtocolError('ACCESS_CONFLICT', 'access is off: switch it on first (leasehold access init)')
  const answer = await context.waiting.submit({ op: OP.accessChange, principal, change }, askerOf(request))
  if (answer === null) return reply.hijack()
  if (answer.code !== OK) throw new ProtocolError(errorOfWire(answer.code), answer.fields[0] as string)
  // The history says who changed a role, and this says to what.
  const role = change.kind === 'roleSet' ? { role: answer.fields[0] } : {}
  context.telemetry.log('info', 'access changed', { request: request.id, principal, change: change.kind, ...role })
  sendBody(reply, medium, 200, shown(answer.fields[0] as About))
  return reply
}

async function read(
  context: Context,
  request: FastifyRequest,
  reply: FastifyReply,
  body: (access: AppliedState['access']) => object,
): Promise<FastifyReply> {
  sendBody(reply, request.span.medium, 200, await readState(context, request, () => body(context.replica.state.access)))
  return reply
}
