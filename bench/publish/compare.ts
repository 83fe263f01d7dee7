/** `--compare`: prints the figures of two saved reports side by side. */
import { formatNumber, machineText, type Report, table } from '../report/report.js'
import { aimsText } from './aims.js'
import { figureOf, hasFigure } from './results.js'

export function comparisonText(a: Report, b: Report): string {
  const scenarios = [...a.scenarios, ...b.scenarios]
  const tables = [...new Set(scenarios.map(({ scenario }) => scenario))].map((scenario) => {
    const findings = scenarios.flatMap((report) => (report.scenario === scenario ? report.findings : []))
    const rows = [...new Map(findings.map(({ name, unit }) => [name, unit]))].map(([name, unit]) => {
      const values = [a, b].map((report) =>
        hasFigure(report, scenario, name) ? figureOf(report, scenario, name) : Number.NaN,
      )
      const cells = [...values, values[1]! / values[0]!].map((value) =>
        Number.isFinite(value) ? formatNumber(value) : '-',
      )
      return [name, unit, ...cells]
    })
    return `${scenario}\n${table([['figure', 'unit', 'A', 'B', 'B / A'], ...rows])}\n`
  })
  return [`A: ${machineText(a.machine)}\nB: ${machineText(b.machine)}\n`, ...tables, aimsText([a, b])].join('\n')
}
