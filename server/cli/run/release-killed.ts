/** The watchdog's release after `leasehold run` was killed. It reports the run as failed. */
import { credentialReader } from '../api/credential.js'
import { HttpClient } from '../api/http-client.js'
import { defaultName } from '../flags/client.js'
import { CliError } from '../framework/command.js'
import { parseUrls } from '../framework/value-parsers.js'
import { RUN_ERRORS } from './outcome.js'
import type { WatchdogState } from './watchdog.js'

const TIMEOUT_MS = 10_000

/**
 * Keeps the lease held for `keepMs` if that is positive. Returns false if the member is too old for the request. After
 * any other failure the lease expires, which the cluster also records as a failed run.
 */
export async function releaseKilled({ name, token, url, env }: WatchdogState, keepMs: number): Promise<boolean> {
  const report = { runs: 1, failures: 1, error: RUN_ERRORS.killed }
  const body = { token, ...report, ...(keepMs > 0 && { keepMs: Math.ceil(keepMs) }) }
  try {
    const http = new HttpClient({
      urls: parseUrls(url),
      clientName: env.LEASEHOLD_CLIENT ?? defaultName(),
      timeoutMs: TIMEOUT_MS,
      signal: new AbortController().signal,
      credential: credentialReader(env.LEASEHOLD_CREDENTIAL_FILE, env),
      tls: {
        ca: env.LEASEHOLD_CA,
        cert: env.LEASEHOLD_CERT,
        key: env.LEASEHOLD_CERT_KEY,
        servername: env.LEASEHOLD_TLS_SERVER_NAME,
      },
    })
    const path = `/v1/leases/${encodeURIComponent(name)}/release`
    await http.request({ method: 'POST', path, body, repeatable: true })
    return true
  } catch (error) {
    if (!(error instanceof CliError)) throw error
    return error.body?.code !== 'INVALID_ARGUMENT'
  }
}
