/** Formats the result of `pool simulate` as text. */
import type { IsolatedForecast, StatelessForecast } from '../../../forecast/index.js'
import { barChart, formatIdList, formatInteger } from '../../io/chart.js'

/** `frozen` is true if the loss is large enough that the cluster would stop replacing workers. */
export type SimulationResult = (StatelessForecast | IsolatedForecast) & { readonly frozen: boolean }

export function formatSimulation(result: SimulationResult, color: boolean): string {
  const { workers, zones, shardSize, tenants, load, overlap, lost, loss, frozen } = result
  const inZones = zones === 1 ? '' : ` in ${zones} zones`
  const sections = [
    `${pluralize(workers, 'worker')}${inZones}, ${shardSize} per tenant\n`,
    'full' in result ? formatCapacity(result) : '',
    `${pluralize(tenants, 'tenant')}: ${formatInteger(load.least)} to ${formatInteger(load.most)} per worker\n`,
    '\nIf one tenant crashes its workers, each other tenant loses:\n',
    barChart(overlap, color),
  ]
  if (lost.length > 0) sections.push(`\nWithout ${formatIdList(lost)}, a tenant loses:\n`, barChart(loss, color))
  if (frozen)
    sections.push('Too many workers are missing: none is replaced until others join or an operator removes them.\n')
  if ('moved' in result && result.moved[0]!.sample < 1)
    sections.push('\nWorkers reassigned per tenant:\n', barChart(result.moved, color))
  return sections.join('')
}

function formatCapacity({ tenants, full, tenantsMax, overlapMax }: IsolatedForecast): string {
  const overlapLimit = `with an overlap of at most ${overlapMax}`
  return full
    ? `${formatInteger(tenants)} tenants fit ${overlapLimit}; no assignment can fit more than ${formatInteger(tenantsMax)}\n`
    : `All tenants fit ${overlapLimit}\n`
}

const pluralize = (count: number, noun: string): string => `${formatInteger(count)} ${noun}${count === 1 ? '' : 's'}`
