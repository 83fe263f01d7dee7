/** Evaluates all alert rules together with promtool, for the outages of many clusters in one Prometheus. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t, { type Test } from '#tap'
import { scratch } from '../support/process.js'
import { END_S, HEALTHY_S, OUTAGES, SCRAPE_S, seriesOf } from './outages.js'
import { programsMissing, runProgram } from './programs.js'

const RULES = fileURLToPath(new URL('../../../docs/monitoring/alerts.yaml', import.meta.url))
const skip = programsMissing('promtool')

async function evaluate(t: Test, interval: string, group: object): Promise<void> {
  const file = join(scratch(t), 'tests.yaml')
  writeFileSync(
    file,
    JSON.stringify({ rule_files: [RULES], evaluation_interval: interval, tests: [{ interval, ...group }] }),
  )
  const { code, stderr } = await runProgram(['promtool', 'test', 'rules', file])
  t.equal(code, 0, `promtool ${stderr}`)
}

t.test('an outage raises one page within a minute, and a lost member only tickets', { skip }, async (t) => {
  const outages = Object.entries(OUTAGES)
  const raised = (aggregate: string, job: string, severity: string, alerts: readonly string[]) => ({
    expr: `${aggregate} by (alertname) (count_over_time(ALERTS{job="${job}",severity="${severity}",alertstate="firing"}[1h]))`,
    eval_time: `${END_S}s`,
    exp_samples: alerts.map((alert) => ({ labels: `{alertname="Leasehold${alert}"}`, value: 1 })),
  })
  const exp_alerts = outages
    .filter(([, { cause }]) => cause !== undefined)
    .map(([job, { cause }]) => ({
      exp_labels: { job, severity: 'page' },
      exp_annotations: { summary: `${job} is down: ${cause}`, runbook: 'docs/monitoring/runbook.md#cluster-down' },
    }))
  await evaluate(t, `${SCRAPE_S}s`, {
    input_series: outages.flatMap(([job, outage]) => seriesOf(job, outage)),
    promql_expr_test: outages.flatMap(([job, { pages, tickets }]) => [
      raised('count', job, 'page', pages),
      raised('group', job, 'ticket', tickets),
    ]),
    alert_rule_test: [HEALTHY_S + 60, END_S].map((atS) => ({
      eval_time: `${atS}s`,
      alertname: 'LeaseholdClusterDown',
      exp_alerts,
    })),
  })
})

t.test(
  'the alerts of a removed cluster end after a day, and those of a removed member after half',
  { skip },
  async (t) => {
    // The removals come after a day, which has 288 samples.
    const members = [
      ['leasehold', 'n1', '1x288 stale'],
      ['removed', 'n1', '1x288 stale'],
      ['shrunk', 'n1', '1x600'],
      ['shrunk', 'n2', '1x288 stale'],
    ] as const
    const at = (eval_time: string, ...alerts: (readonly [job: string, alert: string])[]) => ({
      expr: 'group by (job, alertname) (ALERTS{alertstate="firing"})',
      eval_time,
      exp_samples: alerts.map(([job, alert]) => ({ labels: `{job="${job}",alertname="Leasehold${alert}"}`, value: 1 })),
    })
    const down = [
      ['leasehold', 'ClusterDown'],
      ['removed', 'ClusterDown'],
    ] as const
    await evaluate(t, '5m', {
      input_series: members.flatMap(([job, instance, values]) =>
        ['up', 'leasehold_ready'].map((name) => ({ series: `${name}{job="${job}",instance="${instance}"}`, values })),
      ),
      promql_expr_test: [
        at('35h', ...down, ['shrunk', 'MemberMissing']),
        at('37h', ...down),
        at('47h', ...down),
        at('49h'),
      ],
    })
  },
)
