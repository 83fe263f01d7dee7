/** The page of one quota. Its content depends on whether the quota is shared or per-key. */
import type { JSX } from 'preact'
import { path } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { href, type ViewProps } from '../../app/route.js'
import { formatDuration } from '../../ui/format.js'
import { Empty, Page } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Notice } from '../../ui/notice.js'
import { PauseAction } from './actions.js'
import type { Quota } from './model.js'
import { QuotaBadges, QuotaLink } from './parts.js'
import { PerKeyQuota } from './per-key.js'
import { SharedQuota } from './shared.js'
import { usePausedAncestor } from './use-paused-ancestor.js'

export function QuotaDetail({ name, params }: ViewProps & { name: string }): JSX.Element {
  const poll = usePoll<Quota>(path`quotas/${name}`)
  const ancestor = usePausedAncestor(poll.data)
  const missing = <Empty title="There is no such quota">It may have been deleted. Search the list of quotas.</Empty>
  return (
    <Page
      title={name}
      parent={{ title: 'Quotas', href: href('quotas') }}
      badges={poll.data && <QuotaBadges quota={poll.data} />}
      actions={poll.data && <PauseAction quota={poll.data} pausedAncestor={ancestor} />}
    >
      <Loaded poll={poll} missing={['QUOTA_NOT_FOUND', missing]}>
        {(quota) => (
          <>
            {quota.pausedMs !== undefined && (
              <Notice tone="warn">
                {ancestor ? (
                  <>
                    Its ancestor <QuotaLink name={ancestor} />
                  </>
                ) : (
                  `This quota${ancestor === null ? '' : ' or an ancestor'}`
                )}{' '}
                is paused, so every take is rejected.{' '}
                <span aria-live="off">The pause ends in {formatDuration(quota.pausedMs)}.</span>
              </Notice>
            )}
            {quota.shadow && (
              <Notice tone="info">
                In shadow mode, takes over the limit are admitted, and counted as “would be denied”.
              </Notice>
            )}
            {quota.perKey ? <PerKeyQuota quota={quota} params={params} /> : <SharedQuota quota={quota} />}
          </>
        )}
      </Loaded>
    </Page>
  )
}
