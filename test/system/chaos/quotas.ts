/** Creates the quotas that the load and the applications take from. */
import { createClient, LeaseholdError } from '@leasehold/client'
import { waitFor } from '../../support/until.js'
import { ALLOWANCE_QUOTAS } from './allowance-history.js'
import { PER_KEY_QUOTA, QUOTAS } from './quota-checker.js'

export async function createQuotas(endpoints: readonly string[]): Promise<void> {
  await using client = createClient({ endpoints, name: 'operator' })
  const create = (...args: Parameters<typeof client.setQuota>) =>
    waitFor(`quota ${args[0]} exists`, () =>
      client.setQuota(...args).catch((error: unknown) => {
        if (!(error instanceof LeaseholdError) || !error.retryable) throw error
      }),
    )
  // `QUOTAS` lists a parent before its children.
  for (const { name, parent, ...rate } of [...QUOTAS, PER_KEY_QUOTA])
    await create(name, { bandwidths: [rate], ...(name === PER_KEY_QUOTA.name ? { perKey: true } : { parent }) })
  for (const [name, quota] of Object.entries(ALLOWANCE_QUOTAS)) await create(name, { ...quota, perKey: true })
}
