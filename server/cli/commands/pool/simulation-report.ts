/** What `pool simulate` has found, as people read it. Pure. */
import type { IsolatedForecast, StatelessForecast } from '../../../forecast/index.js'
import { bars, named, wholeText } from '../../io/chart.js'

/** `frozen`: so many are lost that the cluster would replace nobody. */
export type Simulated = (StatelessForecast | IsolatedForecast) & { readonly frozen: boolean }

export function simulatedText(found: Simulated, color: boolean): string {
  const { workers, zones, shardSize, tenants, load, overlap, lost, loss, frozen } = found
  const where = zones === 1 ? '' : ` in ${zones} zones`
  const parts = [
    `${counted(workers, 'worker')}${where}, ${shardSize} for each tenant\n`,
    'full' in found ? fitText(found) : '',
    `${counted(tenants, 'tenant')}: a worker has ${wholeText(load.least)} to ${wholeText(load.most)} of them\n`,
    '\nIf one tenant brings down its workers, each other one loses:\n',
    bars(overlap, color),
  ]
  if (lost.length > 0) parts.push(`\nWithout ${named(lost)}, a tenant loses:\n`, bars(loss, color))
  if (frozen)
    parts.push('So many are missing that none is replaced before others join, or an operator takes them out.\n')
  if ('moved' in found && found.moved[0]!.sample < 1)
    parts.push('\nAfterwards, so many workers of a tenant are others:\n', bars(found.moved, color))
  return parts.join('')
}

function fitText({ tenants, full, tenantsMax, overlapMax }: IsolatedForecast): string {
  const apart = `if two of them share ${overlapMax} at most`
  return full
    ? `${wholeText(tenants)} tenants fit, ${apart}; no choice of workers has room for more than ${wholeText(tenantsMax)}\n`
    : `All of them fit, ${apart}\n`
}

const counted = (count: number, noun: string): string => `${wholeText(count)} ${noun}${count === 1 ? '' : 's'}`
