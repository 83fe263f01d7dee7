/**
 * The reference pages that are generated from the code. Only the text between `<!-- generated: NAME -->` and
 * `<!-- end generated -->` is rewritten. The rest of each page is written by hand. The chart's alert rules are
 * generated here too.
 */
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { ERRORS, INPUT_REASONS, STATE_REASONS } from '@leasehold/protocol'
import { NO_TAKES } from '@leasehold/server/quota'
import { pino } from 'pino'
import { jobMetrics } from '#server/api/http/observability/job-metrics.js'
import { ServerTelemetry } from '#server/api/http/observability/telemetry.js'
import { failingJob } from '../support/job-views.js'
import { coverageRegions, differenceRegions } from '../system/conformance/tables.js'
import { budgetTable } from './budgets.js'
import { commandRegions, settingRegions } from './commands.js'
import { defaultRegions } from './defaults/table.js'
import { loadDocument } from './http/document.js'
import { httpRegions } from './http/reference.js'
import { fillRegions, type Regions, table, wrap } from './markdown.js'
import { maximumRegions } from './maximums.js'
import { nodeRegions } from './node/regions.js'

export interface Page {
  readonly path: string
  readonly current: string
  readonly generated: string
}

export const referencePath = (file: string): string =>
  fileURLToPath(new URL(`../../../docs/reference/${file}`, import.meta.url))

/** A title of at most this many words only spells out its code, so the page omits it. */
const SHORT_TITLE_WORDS = 3

function errorRegions(): Regions {
  const errors = Object.entries(ERRORS).sort(([, a], [, b]) => (a.status || 600) - (b.status || 600))
  const tableOf = (retryable: boolean) => {
    const rows = errors
      .filter(([, error]) => error.retryable === retryable)
      .map(([code, { status, title, help }]) => [
        `\`${code}\``,
        String(status || '-'),
        title.split(' ').length > SHORT_TITLE_WORDS ? `${title}. ${help}` : help,
      ])
    return table(['code', 'HTTP', 'what to do'], rows)
  }
  return { retryable: tableOf(true), permanent: tableOf(false), reasons: reasonTable() }
}

function reasonTable(): string {
  const rows = Object.entries({ ...INPUT_REASONS, ...STATE_REASONS }).map(([name, { meaning, values }]) => {
    const described = Object.entries(values).map(([value, what]) => `\`${value}\`: ${what}`)
    return [`\`${name}\``, meaning, described.join('; ') || '-']
  })
  return table(['reason', 'meaning', 'values'], rows)
}

/** One region per metric type, from the text that `/metrics` serves. */
async function metricRegions(): Promise<Regions> {
  // A job, a pool and a quota are needed for their metrics to show their labels.
  const pools = [{ pool: 'example', up: 0, down: 0, waiting: 0, frozen: 0, crashLoop: 0, crashes: 0 }]
  const exposition = await new ServerTelemetry(pino({ enabled: false })).text({
    engine: 'raft',
    leaderChanges: 0,
    wait: { cause: 'words', members: ['n2'], leftMs: null, command: 'example', message: '' },
    links: [{ peer: 'n2', link: 'n1,n2', up: true }],
    waiting: [['example', 0, 0]],
    totals: [{ quota: 'q', usedRatio: 0, throttledKeys: 0, shadowThrottledKeys: 0 }],
    takes: { all: NO_TAKES, quotas: new Map([['example', NO_TAKES]]) },
    jobs: jobMetrics([failingJob('example')], () => true),
    pools,
  })
  const items: Record<string, string[]> = {}
  for (const [, name, help, type = ''] of exposition.matchAll(/^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)$/gm)) {
    const series = new RegExp(`^${name}(?:_count)?\\{(.*)\\}`, 'm').exec(exposition)?.[1]
    const labels = series === undefined ? '' : `{${series.replaceAll(/="[^"]*"/g, '')}}`
    items[type] = [...(items[type] ?? []), wrap(`- \`${name}${labels}\`: ${help}.`, 2)]
  }
  return Object.fromEntries(Object.entries(items).map(([type, list]) => [type, list.sort().join('\n')]))
}

/** A chart can read only its own files, so it has a copy of the alert rules. */
function chartAlerts(): Page {
  const path = referencePath('../../deploy/helm/leasehold/files/alerts.yaml')
  const rules = readFileSync(referencePath('../monitoring/alerts.yaml'), 'utf8').replace(/^(?:#.*\n)+/, '')
  const generated = `# Generated from docs/monitoring/alerts.yaml by \`npm run docs\`.\n${rules}`
  return { path, current: readFileSync(path, 'utf8'), generated }
}

export async function generatePages(): Promise<Page[]> {
  const pages: Record<string, Regions> = {
    'cli.md': commandRegions(),
    'configuration.md': settingRegions(),
    'defaults.md': defaultRegions(),
    'differences.md': differenceRegions(),
    'errors.md': errorRegions(),
    'http.md': httpRegions(await loadDocument()),
    'maximums.md': maximumRegions(),
    'metrics.md': await metricRegions(),
    '../appendix/hosts.md': { budgets: budgetTable() },
    'node.md': nodeRegions(),
    '../../test/system/conformance/README.md': coverageRegions(),
  }
  const reference = Object.entries(pages).map(([file, regions]) => {
    const path = referencePath(file)
    const current = readFileSync(path, 'utf8')
    return { path, current, generated: fillRegions(file, current, regions) }
  })
  return [...reference, chartAlerts()]
}
