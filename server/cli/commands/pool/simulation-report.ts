/** Formats the result of `pool simulate` as text. */
import type { IsolatedForecast, StatelessForecast } from '../../../forecast/index.js'
import { bars, named, wholeText } from '../../io/chart.js'

/** `frozen` is true if the loss is large enough that the cluster would stop replacing workers. */
export type Simulated = (StatelessForecast | IsolatedForecast) & { readonly frozen: boolean }

export function simulatedText(found: Simulated, color: boolean): string {
  const { workers, zones, shardSize, tenants, load, overlap, lost, loss, frozen } = found
  const where = zones === 1 ? '' : ` in ${zones} zones`
  const parts = [
    `${counted(workers, 'worker')}${where}, ${shardSize} per tenant\n`,
    'full' in found ? fitText(found) : '',
    `${counted(tenants, 'tenant')}: ${wholeText(load.least)} to ${wholeText(load.most)} per worker\n`,
    '\nIf one tenant crashes its workers, each other tenant loses:\n',
    bars(overlap, color),
  ]
  if (lost.length > 0) parts.push(`\nWithout ${named(lost)}, a tenant loses:\n`, bars(loss, color))
  if (frozen)
    parts.push('Too many workers are missing: none is replaced until others join or an operator removes them.\n')
  if ('moved' in found && found.moved[0]!.sample < 1)
    parts.push('\nWorkers reassigned per tenant:\n', bars(found.moved, color))
  return parts.join('')
}

function fitText({ tenants, full, tenantsMax, overlapMax }: IsolatedForecast): string {
  const apart = `with an overlap of at most ${overlapMax}`
  return full
    ? `${wholeText(tenants)} tenants fit ${apart}; no assignment can fit more than ${wholeText(tenantsMax)}\n`
    : `All tenants fit ${apart}\n`
}

const counted = (count: number, noun: string): string => `${wholeText(count)} ${noun}${count === 1 ? '' : 's'}`
