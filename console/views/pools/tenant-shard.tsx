/** Looks up a tenant, and lists its workers in the order in which they were chosen. */
import type { JSX } from 'preact'
import type { Poll } from '../../api/use-poll.js'
import { setParams } from '../../app/route.js'
import { Card, Empty } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Notice } from '../../ui/notice.js'
import { Search } from '../../ui/search.js'
import { Text } from '../../ui/text.js'
import { type Explanation, rolesOf } from './model.js'
import { StateBadge, shownState } from './state.js'
import type { PoolState } from './use-pool.js'

const FLAGS: Readonly<Record<string, string>> = {
  short: 'This shard has fewer workers than it should.',
  uneven: 'A zone has too few workers, so this shard is not spread evenly.',
  vacant: 'A place in this shard has no worker until a new one joins.',
}
const ROLES = { member: 'Shard', spare: 'Spare', forgotten: 'Skipped' } as const

interface Props extends PoolState {
  readonly tenant: string | null
  readonly explanation: Poll<Explanation>
}

export function TenantShard({ pool, workers, tenant, explanation }: Props): JSX.Element {
  const unassigned = (
    <Empty title="This tenant has no shard">
      An isolated pool has shards only for the tenants that were assigned one, with{' '}
      <code>leasehold pool shard --assign</code>.
    </Empty>
  )
  return (
    <Card title="Tenant's shard">
      <Search allowsSpaces label="Tenant ID" value={tenant ?? ''} onChange={(value) => setParams({ tenant: value })} />
      {tenant === null ? (
        <p class="muted">Type a tenant to see which workers serve it.</p>
      ) : (
        <Loaded poll={explanation} missing={['SHARD_NOT_FOUND', unassigned]}>
          {(data) => <Shard pool={pool} workers={workers} explanation={data} />}
        </Loaded>
      )}
    </Card>
  )
}

function Shard({ pool, workers, explanation }: PoolState & { explanation: Explanation }): JSX.Element {
  const rows = [...rolesOf(explanation)].flatMap(([id, role]) => {
    const worker = workers.find((one) => one.id === id)
    return worker === undefined ? [] : [{ worker, role }]
  })
  const isServed = rows.some(({ worker, role }) => role === 'member' && shownState(worker) === 'up')
  return (
    <>
      {!isServed && (
        <Notice tone="bad" runbook="pool-workers-down">
          No worker of this shard is available.
        </Notice>
      )}
      {explanation.flags.map((flag) => (
        <Notice key={flag} tone="warn" runbook={flag === 'uneven' ? 'pool-zones-unequal' : 'pool-shards-short'}>
          {FLAGS[flag] ?? flag}
        </Notice>
      ))}
      <ol class="pool-rows" aria-label="Workers of the tenant">
        {rows.map(({ worker, role }) => (
          <li key={worker.id}>
            <span class={`shard-role role-${role}`}>{ROLES[role]}</span>
            <span class="grow">
              <Text>{worker.id}</Text>{' '}
              <span class="muted">
                <Text>{worker.zone}</Text>
              </span>
            </span>
            <StateBadge worker={worker} />
          </li>
        ))}
      </ol>
      <p class="muted">
        {pool.class === 'isolated'
          ? 'The cluster assigned and stores this shard. It has no spares.'
          : "In the order of this tenant's hash, from each zone in turn. A spare replaces a forgotten worker."}
      </p>
    </>
  )
}
