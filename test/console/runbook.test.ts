/** The banners' links to the runbook, and the explanations of outages. */
import { readFileSync } from 'node:fs'
import { explainFailure, explainUnready } from '@leasehold/console/app/outage.js'
import { ANCHORS, anchorOfTitle, PROBLEM_ANCHORS } from '@leasehold/console/app/runbook-anchors.js'
import { checkReadiness } from '#server/api/http/routes/health.js'
import { loadConsoleAssets } from '#server/member/console-assets.js'
import t from '#tap'

const read = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')

t.test('the bundle has the entry of every banner', async (t) => {
  const bundle = (await loadConsoleAssets()).get('main.js')!.plain.toString()
  const entries = [...bundle.matchAll(/\{title:"([^"]+)",content:\[/g)].map(([, title]) => anchorOfTitle(title!))
  t.equal(entries.length, read('docs/monitoring/runbook.md').match(/^## /gm)!.length)
  t.notMatch(bundle, /docs\/[\w/-]+\.md/, 'it names no file of the repository')
  t.same(
    ANCHORS.filter((anchor) => !entries.includes(anchor)),
    [],
  )
})

t.test('every problem that a member reports has an entry', async (t) => {
  const sources = ['problems', 'etcd-problems', 'postgres-problems', 'peer-links'].map((name) =>
    read(`server/api/http/observability/${name}.ts`),
  )
  const codes = new Set(sources.join().match(/(?<=')[A-Z]+(?:_[A-Z]+)*(?=')/g))
  t.same([...codes].sort(), Object.keys(PROBLEM_ANCHORS).sort())
})

t.test('a member that is not ready is an outage only if it cannot read', async (t) => {
  const explain = (unreadyCause: string, etcd?: { problem: string | null }): string | undefined => {
    const context = { intake: {}, replica: { unreadyCause, status: { etcd } } }
    const { facts } = checkReadiness(context as Parameters<typeof checkReadiness>[0])!
    const outage = explainUnready({ detail: 'reworded', ...facts })
    return outage && `${outage.summary}: ${outage.runbook}`
  }
  t.equal(explain('noLeader'), 'This member has no quorum: no-leader')
  t.equal(explain('noLeader', { problem: null }), 'This member has no leader: no-leader')
  t.equal(explain('noLeader', { problem: 'no connection' }), 'This member cannot use etcd: etcd-down')
  t.equal(explain('oldFormat'), "The cluster's upgrade is not finished: member-not-ready")
  for (const cause of ['starting', 'removed', 'diskHung', 'lagging'])
    t.equal(explain(cause), 'This member is not ready: member-not-ready', cause)
  for (const cause of ['diskLow', 'notPromoted', 'fetchingHistory', 'syncingKeys', 'comparingClocks'])
    t.equal(explain(cause), undefined, cause)
})

t.test('a failed request is explained if the readiness is not known', async (t) => {
  const message = 'could not confirm with a quorum that this member is up to date'
  t.match(explainFailure({ code: 'NO_QUORUM', message, unreadyCause: 'noQuorum' }), {
    runbook: 'no-leader',
    blocksReads: true,
  })
  t.match(explainFailure({ code: 'UNREACHABLE', message: '' }), { runbook: 'member-down', blocksReads: false })
  t.match(explainFailure({ code: 'NEW', message: 'why' }), { runbook: 'requests-failing', detail: 'why' })
})
