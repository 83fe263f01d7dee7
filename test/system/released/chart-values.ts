/** Backward compatibility of the Helm chart: an installed release can be upgraded with the values that it had. */
import { parse } from 'yaml'
import t from '#tap'
import { outputOf, programsMissing } from '../../deploy/programs.js'
import { CHART, objectOf, REQUIRED_VALUES, releasedChart, render } from '../../deploy/render.js'

const skip = programsMissing('helm')

for (const version of ['0.3.0', '0.4.0', '0.5.0', '0.6.0'] as const) {
  t.test(`${version}: the chart accepts its values, and keeps immutable fields`, { skip }, async (t) => {
    const defaults = parse(await outputOf(['helm', 'show', 'values', releasedChart(version)]))
    for (const [section, values] of Object.entries(REQUIRED_VALUES)) Object.assign(defaults[section], values)
    const immutableFields = async (chart: string) => {
      const { metadata, spec } = objectOf(await render(defaults, { chart }), 'StatefulSet')
      return [metadata.name, spec.selector, spec.serviceName, spec.podManagementPolicy, spec.volumeClaimTemplates]
    }
    t.same(await immutableFields(CHART), await immutableFields(releasedChart(version)))
  })
}
