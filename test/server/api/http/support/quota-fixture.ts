/** An HTTP server with a scripted replica and quota service, and a sample quota. */
import { checkQuotaSpec, type QuotaSpec, type QuotaView } from '@leasehold/protocol'
import type { Test } from 'tap'
import { serve } from '../../../../support/member.js'
import { FakeQuotaService } from './fake-quota-service.js'
import { FakeReplica } from './fake-replica.js'
import { createApiClient } from './request.js'

export const QUOTA_URL = '/v1/quotas/api%2Fsearch'
export const BODY = { bandwidths: [{ tokens: 100, perMs: 1_000, burst: 200 }] }
export const FULL_SPEC = {
  ...BODY,
  parent: null,
  weight: 1,
  guaranteedPercent: 0,
  borrow: true,
  initial: null,
  perKey: false,
  shadow: false,
  whenUnavailable: 'deny',
  keys: [],
}

export function view(name: string, spec: QuotaSpec = checkQuotaSpec(BODY), version = 3): QuotaView {
  return { name, version, spec, available: 120, outstanding: 5 }
}

export async function quotaFixture(t: Test) {
  const replica = new FakeReplica()
  const quotaService = new FakeQuotaService()
  const served = await serve({ replica, quotas: quotaService, limits: { deadlineMs: 5_000 } })
  t.teardown(() => served.close())
  return { replica, quotaService, served, api: await createApiClient(t, served) }
}
