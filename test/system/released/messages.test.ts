/** Members keep the texts that released clients match, and current clients read the fields instead. */
import { readFileSync } from 'node:fs'
import { describeResponse, explainMisconfiguration } from '@leasehold/client/internals'
import { isUnknownParameter, withUnreadyCause } from '@leasehold/console/api/older-members.js'
import { explainFailure, explainUnready } from '@leasehold/console/app/outage.js'
import type { ErrorCode } from '@leasehold/protocol'
import { checkReadiness } from '#server/api/http/routes/health.js'
import { memberLacks, missingOf } from '#server/cli/api/older-members.js'
import { problemError } from '#server/cli/api/problem.js'
import { StartupResponder } from '#server/member/startup-responder.js'
import { DEADLINE_PASSED } from '#server/quota/replies.js'
import t, { type Test } from '#tap'
import { httpOf, memoryReplica, serve } from '../../support/member.js'
import { startServing } from '../../support/memory-cluster.js'

interface Message {
  readonly code: ErrorCode
  readonly detail: string
  readonly facts: object
  readonly unready?: { readonly cause: string; readonly etcd?: object }
}

const MESSAGES: Record<string, Message> = JSON.parse(
  readFileSync(new URL('../../../../protocol/vectors/messages.json', import.meta.url), 'utf8'),
)

function isSent(t: Test, name: string, problem: { detail: string }): void {
  const { code, detail, facts } = MESSAGES[name]!
  const start = problem.detail.slice(0, detail.length - 1)
  t.match({ ...problem, detail: detail.endsWith('…') ? `${start}…` : problem.detail }, { code, detail, ...facts }, name)
}

/** The problem from an older member, and from a current one whose text has changed. */
function bothForms(name: string) {
  const { code, detail, facts } = MESSAGES[name]!
  return [
    { code, detail },
    { code, detail: 'reworded', ...facts },
  ]
}

t.test('a member rejects requests with these texts and fields', async (t) => {
  const served = await serve({ replica: await memoryReplica({ bootstrapped: true, holdFormat: 5 }) })
  t.teardown(() => served.close())
  const send = async (method: 'GET' | 'PUT' | 'POST', path: string, body?: object, headers = {}) =>
    (await served.app.inject({ method, url: `/v1/${path}`, headers, ...(body && { body }) })).json()
  isSent(t, 'noUpgrade', await send('GET', 'session'))
  isSent(t, 'unknownParameter', await send('GET', 'leases?novel=1'))
  await send('PUT', 'quotas/api', { bandwidths: [{ tokens: 10, perMs: 1_000 }] })
  isSent(t, 'costTooLarge', await send('POST', 'quotas/api/take', { cost: 11 }))
  isSent(t, 'unknownField', await send('POST', 'quotas/api/take', { novel: 1 }))
  isSent(t, 'takeTimedOut', { ...DEADLINE_PASSED, detail: DEADLINE_PASSED.message })
  const sequence = `${'a'.repeat(16)}:1:1`
  const acquire = (headers: object) => send('PUT', 'leases/a', { holder: 'h', ttlMs: 5_000 }, headers)
  isSent(t, 'sequenceRemoved', await acquire({ 'idempotency-key': `sequence ${sequence}` }))
  isSent(t, 'sequenceUnsupported', await acquire({ 'leasehold-sequence': sequence }))
  const admin = { authorization: `Bearer ${(await send('POST', 'access/init', {})).key}` }
  isSent(t, 'noCredential', await send('POST', 'access/init', {}))
  isSent(t, 'alreadyEnabled', await send('POST', 'access/init', {}, admin))
  const { key } = await send('POST', 'access/keys', { principal: 'guest' }, admin)
  isSent(t, 'noPermission', await send('POST', 'access/init', {}, { authorization: `Bearer ${key}` }))
  for (const [path, body] of [
    ['quotas/take', { items: [{ quota: 'api' }] }],
    ['quotas/api/keys/a/reset', {}],
  ] as const)
    t.match(await send('POST', path, body, { authorization: `Bearer ${key}` }), MESSAGES.noPermission!.facts, path)
})

t.test('a member that cannot serve sends these texts and fields', async (t) => {
  for (const [name, { unready }] of Object.entries(MESSAGES)) {
    if (unready === undefined) continue
    const context = { intake: {}, replica: { unreadyCause: unready.cause, status: { etcd: unready.etcd, peers: [] } } }
    const { facts, ...problem } = checkReadiness(context as unknown as Parameters<typeof checkReadiness>[0], true)!
    isSent(t, name, { ...problem, ...facts })
  }
  const responder = new StartupResponder({ host: '127.0.0.1', port: 0 })
  await responder.open()
  t.teardown(() => responder.close())
  isSent(t, 'startup', (await (await fetch(`http://127.0.0.1:${responder.address.port}/readyz`)).json()) as Message)

  const cluster = await startServing(t)
  const [alone] = cluster.followers
  const app = await httpOf(alone)
  alone.isolate()
  await cluster.waitFor('the leader is lost', () => alone.replica.unreadyCause === 'noLeader')
  const get = async (url: string) => (await cluster.until(app.inject(url))).json()
  isSent(t, 'readFailed', await get('/v1/leases'))
  t.match(await get('/readyz'), MESSAGES.noQuorum!.facts)
  t.match((await get('/v1/cluster/activity')).problems[0], { code: 'NOT_READY', ...MESSAGES.noQuorum!.facts })
})

t.test('the console explains an outage alike from the text and from the fields', async (t) => {
  for (const [name, { code, detail, facts }] of Object.entries(MESSAGES)) {
    if (code !== 'NO_QUORUM') continue
    t.match(withUnreadyCause({ detail }), facts, name)
    const { summary, runbook } = explainUnready({ detail })!
    t.match(explainFailure({ code, message: 'reworded', ...facts }), { summary, runbook, blocksReads: true }, name)
    t.equal(explainUnready({ detail, unreadyCause: 'diskLow' }), undefined, 'the field overrides the text')
  }
  t.ok(isUnknownParameter(MESSAGES.unknownParameter!.detail))
})

t.test('so does the Node client a rejected upgrade', async (t) => {
  const url = new URL('ws://member/v1/session')
  const advice = /make the proxy forward the Upgrade/
  for (const problem of bothForms('noUpgrade'))
    t.match(explainMisconfiguration(url, { status: 400, location: undefined, ...problem }), advice)
  for (const problem of bothForms('noCredential'))
    t.match(describeResponse(url, { status: 401, location: undefined, ...problem }), advice)
})

t.test('and the CLI a missing credential or permission', async (t) => {
  for (const problem of bothForms('noCredential')) t.match(problemError(problem).message, /--credential-file/)
  t.same(bothForms('noPermission').map(missingOf), ['permission', 'permission'])
  t.ok(memberLacks('queryParameter', MESSAGES.unknownParameter))
})
