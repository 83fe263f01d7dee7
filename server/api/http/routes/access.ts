/** Routes for API keys and roles. A hash is never returned, and a key only in the response that creates it. */

import {
  type AccessChange,
  type AccessKey,
  checkKeyId,
  checkName,
  checkOwner,
  checkPrefix,
  checkPrincipal,
  checkPrincipals,
  checkRule,
  checkVerb,
  errorOfWire,
  FAILURE,
  groupList,
  isGroup,
  OK,
  OP,
  OPERATIONS,
  ProtocolError,
  Rights,
  type Role as StoredRole,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { TSchema } from 'typebox'
import type { AppliedState } from '../../../replica/index.js'
import { hashKey, newKey, principalOfCertificate } from '../../access/index.js'
import type { App, Context } from '../context.js'
import { requesterOf } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { callerOf } from '../request/authenticate.js'
import { defaultToEmptyBody, type RouteReply, sendOk } from '../request/content-negotiation.js'
import { etagOf, parsePrecondition, RoleHeaders } from '../request/preconditions.js'
import {
  CheckQuery,
  CheckResult,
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
import type { Body, BodyOf, Checked } from '../schemas/bodies.js'
import { BODY_ERRORS, NameParams, NoQuery, responses } from '../schemas/common.js'

const WRITE_ERRORS = [
  'ACCESS_CONFLICT',
  ...BODY_ERRORS,
  'LIMIT_REACHED',
  'NO_QUORUM',
  'UPGRADE_PENDING',
  'OUTCOME_UNKNOWN',
] as const
const WRITE_CONFIG = { op: OP.accessChange, needs: 'access:manage' } as const
const READ_CONFIG = { op: 'access', needs: 'access:manage' } as const
const SELF_CONFIG = { op: 'access', needs: 'principal' } as const

export function accessRoutes(app: App, context: Context): void {
  initRoute(app, context)
  apiKeyRoutes(app, context)
  roleRoutes(app, context)
  introspectionRoutes(app, context)
}

function initRoute(app: App, context: Context): void {
  app.post(
    '/v1/access/init',
    {
      config: { ...WRITE_CONFIG, enablesAuth: true },
      preValidation: defaultToEmptyBody,
      schema: {
        operationId: 'initAccess',
        summary: 'Enable authentication and create an API key for admin',
        description: 'Authentication cannot be disabled afterwards.',
        querystring: NoQuery,
        body: InitBody,
        response: responses({ 200: NewKey }, WRITE_ERRORS),
      },
    },
    (request, reply) => {
      const { tlsPeer } = callerOf(context, request)
      // Authentication is not enabled yet, but a valid client certificate still identifies the caller.
      if (request.span.auth.authentication === null && tlsPeer?.error === null)
        request.span.principal = principalOfCertificate(tlsPeer.certificate!)
      const { hash, shown: toBody } = prepareKey(request.body)
      return submitChange(context, request, reply, { kind: 'init', hash }, toBody)
    },
  )
}

function apiKeyRoutes(app: App, context: Context): void {
  app.post(
    '/v1/access/keys',
    {
      config: WRITE_CONFIG,
      schema: {
        operationId: 'createApiKey',
        summary: 'Create an API key for a principal',
        description:
          'The secret `key` is returned only once. To make the request safe to retry, generate the key yourself ' +
          'and send its `hash`.',
        querystring: NoQuery,
        body: KeyBody,
        response: responses({ 200: NewKey }, [...WRITE_ERRORS, 'ROLE_NOT_FOUND']),
      },
    },
    (request, reply) => {
      const owner = checkOwner(request.body.principal)
      const roles = (request.body.roles ?? []).map((role) => checkName(role, 'role'))
      const { hash, shown: toBody } = prepareKey(request.body)
      const { ttlMs } = request.body
      const change = { kind: 'keyCreate', hash, owner, roles, ...(ttlMs !== undefined && { ttlMs }) } as const
      return submitChange(context, request, reply, change, toBody)
    },
  )
  app.get(
    '/v1/access/keys',
    {
      config: READ_CONFIG,
      schema: {
        operationId: 'listApiKeys',
        summary: 'List API keys, oldest first',
        querystring: KeysQuery,
        response: responses({ 200: Keys }, ['NO_QUORUM']),
      },
    },
    (request, reply) =>
      sendState(context, request, reply, (access) => {
        const { principal } = request.query
        const keys = principal === undefined ? access.keys() : access.keysOf(principal)
        return { keys: keys.toSorted((a, b) => a.createdMs - b.createdMs).map(keyBody) }
      }),
  )
  app.delete(
    '/v1/access/keys/:id',
    {
      config: WRITE_CONFIG,
      schema: {
        operationId: 'revokeApiKey',
        summary: 'Revoke an API key and close its sessions',
        params: KeyIdParams,
        querystring: NoQuery,
        response: responses({ 200: Key }, [...WRITE_ERRORS, 'KEY_NOT_FOUND']),
      },
    },
    (request, reply) =>
      submitChange(context, request, reply, { kind: 'keyRevoke', id: checkKeyId(request.params.id) }, keyBody),
  )
}

function roleRoutes(app: App, context: Context): void {
  const named = { params: NameParams, querystring: NoQuery }
  const writeResponses = responses({ 200: Role }, [...WRITE_ERRORS, 'ROLE_NOT_FOUND', 'VERSION_CHANGED'])
  const withEtag = (reply: FastifyReply, role: StoredRole): StoredRole => {
    reply.header('etag', etagOf(role.version))
    return role
  }
  app.put(
    '/v1/access/roles/:name',
    {
      config: WRITE_CONFIG,
      schema: {
        operationId: 'setRole',
        summary: 'Create or update a role',
        responseHeaders: ['ETag'],
        ...named,
        headers: RoleHeaders,
        body: RoleBody,
        response: writeResponses,
      },
    },
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const rules = request.body.rules?.map(checkRule) ?? null
      const principals = request.body.principals ? checkPrincipals(request.body.principals) : null
      const change = { kind: 'roleSet', name, rules, principals, ...parsePrecondition(request) } as const
      return submitChange(context, request, reply, change, (role: StoredRole) => withEtag(reply, role))
    },
  )
  app.get(
    '/v1/access/roles/:name',
    {
      config: READ_CONFIG,
      schema: {
        operationId: 'getRole',
        summary: 'Get a role',
        responseHeaders: ['ETag'],
        ...named,
        response: responses({ 200: Role }, ['ROLE_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    (request, reply) =>
      sendState(context, request, reply, (access) => {
        const role = access.role(checkName(request.params.name, 'name'))
        if (role === null) throw new ProtocolError('ROLE_NOT_FOUND', `there is no role ${request.params.name}`)
        return withEtag(reply, role)
      }),
  )
  app.get(
    '/v1/access/roles',
    {
      config: READ_CONFIG,
      schema: {
        operationId: 'listRoles',
        summary: 'List roles',
        querystring: NoQuery,
        response: responses({ 200: Roles }, ['NO_QUORUM']),
      },
    },
    (request, reply) => sendState(context, request, reply, (access) => ({ roles: access.roles() })),
  )
  app.delete(
    '/v1/access/roles/:name',
    {
      config: WRITE_CONFIG,
      schema: {
        operationId: 'deleteRole',
        summary: 'Delete a role',
        ...named,
        headers: RoleHeaders,
        response: writeResponses,
      },
    },
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const change = { kind: 'roleDelete', name, ...parsePrecondition(request) } as const
      return submitChange(context, request, reply, change, (role: StoredRole) => role)
    },
  )
}

function introspectionRoutes(app: App, context: Context): void {
  app.get(
    '/v1/access/whoami',
    {
      config: SELF_CONFIG,
      schema: {
        operationId: 'whoAmI',
        summary: 'Get your own principal, roles and rules',
        querystring: NoQuery,
        response: responses({ 200: WhoAmI }),
      },
    },
    async (request, reply) => {
      // Without a quorum, report the permissions that this member currently enforces.
      await new Promise<void>((resolve) => {
        const cancel = context.clock.after(context.limits.whoamiBarrierMs, resolve)
        void context.replica
          .readBarrier()
          .then(resolve, () => resolve())
          .then(cancel)
      })
      request.span.auth.assertValid()
      const { enabled: on } = context.replica.state.access
      const { principal, authentication: proof, rights } = request.span.auth
      const roles = on ? rights.roles.map(({ name }) => name) : []
      const groups = groupList(request.span.auth.groups)
      const rules = rights.roles.flatMap((role) => role.rules)
      const key = proof?.key === undefined ? null : context.replica.state.access.key(proof.key)
      const credential = { by: proof?.by ?? null, keyId: proof?.key ?? null, ...expiryBody(key) }
      const cluster = { id: context.replica.status.clusterId, displayName: context.displayName }
      const access = on ? 'on' : 'off'
      const { format } = context.replica.state
      return sendOk(request, reply, { access, principal, ...credential, groups, roles, rules, cluster, format })
    },
  )
  app.get(
    '/v1/access/check',
    {
      config: SELF_CONFIG,
      schema: {
        operationId: 'checkPermission',
        summary: 'Check whether a principal has a permission',
        description:
          "Checking a principal other than the caller needs `access:manage`, and ignores that principal's groups.",
        querystring: CheckQuery,
        response: responses({ 200: CheckResult }, ['NO_QUORUM']),
      },
    },
    (request, reply) =>
      sendState(context, request, reply, (access) => {
        const { query, span } = request
        if (query.principal !== span.principal) span.auth.authorize('access:manage', '')
        const [verb, name] = [checkVerb(query.verb), checkPrefix(query.name ?? '', 'name')]
        const subject = checkPrincipal(query.principal)
        const { roles } =
          isGroup(subject) && !access.groupLikeOwners.includes(subject)
            ? access.rightsOf('', subject)
            : access.rightsOf(subject, subject === span.principal ? span.auth.groups : '')
        const allowing = roles.filter((role) => new Rights([role]).may(verb, name)).map((role) => role.name)
        return {
          access: access.enabled ? 'on' : 'off',
          allowed: !access.enabled || allowing.length > 0,
          roles: allowing,
        }
      }),
  )
}

/** Uses the hash that the caller sent, or generates a key and includes it in the response. */
function prepareKey({ hash }: { readonly hash?: string }) {
  if (hash !== undefined) return { hash, shown: keyBody }
  const key = newKey()
  return { hash: hashKey(key), shown: (stored: AccessKey): Body<'NewKey'> => ({ ...keyBody(stored), key }) }
}

function keyBody(key: AccessKey): Body<'Key'> {
  const { id, principal, createdBy, createdMs, expired = false } = key
  return { id, principal, createdBy, createdAt: new Date(createdMs).toISOString(), ...expiryBody(key), expired }
}

function expiryBody(key: AccessKey | null): Pick<Body<'Key'>, 'expiresAt'> {
  return { expiresAt: key?.expiresMs === undefined ? null : new Date(key.expiresMs).toISOString() }
}

async function submitChange<Entity, Schema extends TSchema, Sent extends BodyOf<Schema>>(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<Schema>,
  change: AccessChange,
  toBody: (entity: Entity) => Checked<Sent, Schema>,
): Promise<FastifyReply> {
  const { principal, auth } = request.span
  // The state machine cannot check this: authentication may be enabled by the time it applies the command.
  if (auth.authentication === null && change.kind !== 'init')
    throw new ProtocolError('ACCESS_CONFLICT', 'authentication is not enabled; run `leasehold access init` first')
  const result = await context.pending.submit({ op: OP.accessChange, principal, change }, requesterOf(request))
  if (result === null) return reply.hijack()
  if (result.code !== OK) {
    const { detail, facts } = FAILURE.decode(result.fields)
    throw new ProtocolError(errorOfWire(result.code), detail, facts)
  }
  const { subject } = OPERATIONS.accessChange.reply.decode(result.fields)
  // The history records who changed a role, but not its new content.
  const role = change.kind === 'roleSet' ? { role: subject } : {}
  context.telemetry.log('info', 'access changed', { request: request.id, principal, change: change.kind, ...role })
  return sendOk<Schema, Sent>(request, reply, toBody(subject as Entity))
}

async function sendState<Schema extends TSchema, Sent extends BodyOf<Schema>>(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<Schema>,
  body: (access: AppliedState['access']) => Checked<Sent, Schema>,
): Promise<FastifyReply> {
  const sent = await readState(context, request, () => body(context.replica.state.access))
  return sendOk<Schema, Sent>(request, reply, sent)
}
