/** Finds the plan under which to show a key that has none assigned. The cluster knows it only from denied takes. */
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { CliError } from '../../framework/command.js'
import { quotaPath } from './format.js'

/**
 * `plan` is the one that the key's last denied take named, or null if none is known. The result is null if what takes
 * name makes no difference for the key, or if the quota cannot be read.
 */
export async function findDeniedPlan(
  http: HttpClient,
  name: string,
  key: string,
): Promise<{ readonly plan: string | null } | null> {
  const quota = await tryGet<Body<'Quota'>>(http, quotaPath(name))
  if (quota === null || Object.keys(quota.plans ?? {}).length === 0) return null
  if (quota.keys.some(([mapped]) => mapped === key)) return null
  const row = (await readKeyActivity(http, name, key))?.keys[0]
  return row?.plan === undefined ? { plan: row?.deniedPlan ?? null } : null
}

export const readKeyActivity = (http: HttpClient, name: string, key: string): Promise<Body<'Top'> | null> =>
  tryGet(http, quotaPath(name, `/top?${new URLSearchParams({ key })}`))

/** A failure must not fail the command: the caller may lack `quota:read`, or the server may be too old to count. */
export async function tryGet<T>(http: HttpClient, path: string): Promise<T | null> {
  try {
    return (await http.request<T>({ method: 'GET', path })).body
  } catch (error) {
    if (error instanceof CliError) return null
    throw error
  }
}
