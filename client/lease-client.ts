/** The lease-only client, and the base class of `Client`. It must not import quotas, pools or watches. */

import { checkName, checkToken } from '@leasehold/protocol/core'
import { assemble, type Core, prepare } from './core/assemble.js'
import { type Environment, systemEnvironment } from './core/environment.js'
import { abortedError, checked, LeaseHeldError } from './errors.js'
import { acquire, checkAcquire } from './lease/acquire.js'
import { Grant } from './lease/grant.js'
import { LeaderLoop, type LeadOptions, type Work } from './lease/lead.js'
import { DISPOSE_MS, Lease } from './lease/lease.js'
import { releaseGrant } from './lease/release.js'
import { claim } from './lease/renewals.js'
import { checkWork, type LeaseWork, runWithLease } from './lease/with-lease.js'
import { parseCallOptions } from './rpc/call-options.js'
import { fetchClusterTime } from './rpc/request.js'
import { Timeout } from './time/timer-wheel.js'
import type { AcquireOptions, ClientOptions, CloseOptions, TryAcquireOptions, WaitOptions } from './types.js'
import { checkOptionNames, type KnownOptions } from './util/unknown-options.js'

const CLOSE_OPTIONS: KnownOptions<CloseOptions> = { release: true }

/** The longest that close() waits for the cluster. */
const CLOSE_MS = 1_000
/** The same if it releases leases, which includes waiting for the work under them to stop. */
const CLOSE_RELEASE_MS = 2_000

export class LeaseClient implements AsyncDisposable {
  readonly #core: Core
  readonly #closeFeatures: () => Promise<unknown>
  #closed: Promise<void> | null = null

  /** Use `createLeaseClient`. */
  constructor(core: Core, closeFeatures: () => Promise<unknown> = () => Promise.resolve()) {
    this.#core = core
    this.#closeFeatures = closeFeatures
  }

  /** The name that leases are held under, unless an acquire says otherwise. */
  get holder(): string {
    return this.#core.holder
  }

  /** Whether close() has been called. */
  get closed(): boolean {
    return this.#core.closing.signal.aborted
  }

  /** Resolves once a member answers. Not needed: everything connects by itself. */
  async ready(options: WaitOptions = {}): Promise<void> {
    await fetchClusterTime(this.#core, parseCallOptions(this.#core, 'ready', options), true)
  }

  /** The lease; waits in the queue for `wait`, then throws LeaseHeldError. */
  async acquire(name: string, options: AcquireOptions = {}): Promise<Lease> {
    return acquire(this.#core, checkAcquire(this.#core, name, options))
  }

  /** The lease, or null where somebody else has it. */
  async tryAcquire(name: string, options: TryAcquireOptions = {}): Promise<Lease | null> {
    try {
      return await this.acquire(name, options)
    } catch (error) {
      if (error instanceof LeaseHeldError) return null
      throw error
    }
  }

  /**
   * Acquires, runs the work, and releases whatever happens. The work is to check the lease, or to heed the signal, which fires when the lease is lost
   * or the caller's signal does. Work that came to its end after the lease did: LeaseLostError.
   */
  async withLease<T>(name: string, options: AcquireOptions, work: LeaseWork<T>): Promise<T> {
    checkWork(work)
    const lease = await this.acquire(name, options)
    // Not `await using`: after finish() it would wait for an unanswered release a second time.
    const result = await runWithLease(this.#core.activeWork, lease, options.signal, work).catch(
      async (error: unknown) => {
        await lease[Symbol.asyncDispose]()
        throw error
      },
    )
    await lease.finish({ timeout: DISPOSE_MS })
    return result
  }

  /** Leads under the name until the work says 'stop' or the signal fires. See lease/lead.ts. */
  async lead(name: string, options: LeadOptions, work: Work): Promise<void> {
    checkWork(work)
    const { min: _min, onError: _onError, ...acquireOptions } = options
    checkAcquire(this.#core, name, acquireOptions)
    await new LeaderLoop(this.#core, name, (acquireOptions) => this.acquire(name, acquireOptions), options, work).run()
  }

  /**
   * A lease object for a grant whose token is known from elsewhere: renews it, so that its validity counts from now.
   * LeaseLostError where the grant has ended. It must be used in one place only; the token is the grant.
   */
  async resume(name: string, token: number, options: WaitOptions = {}): Promise<Lease> {
    const core = this.#core
    const { signal, timeoutMs } = parseCallOptions(core, 'resume', options)
    if (signal?.aborted) throw abortedError(signal, 'no')
    const info = checked(() => ({
      name: checkName(name, 'name'),
      token: checkToken(token),
      holder: core.holder,
      meta: null,
      ttlMs: 0,
    }))
    const grant = await claim(core, new Grant(core, info, core.timeline.mark()), timeoutMs, signal)
    return new Lease(core, grant)
  }

  /**
   * Fails what is waited for with CLOSED, gives its waits back, and disconnects. Leases are not released, as they may be in
   * use: they end by themselves. With `release` they are, for at most two seconds: they have ended here from the call on, and each is given
   * back once the work under it has stopped. Where it does not, the lease ends by itself. Safe to call twice.
   */
  close(options: CloseOptions = {}): Promise<void> {
    checkOptionNames(this.#core, 'close', options, CLOSE_OPTIONS)
    this.#closed ??= this.#close(options.release ?? false)
    return this.#closed
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  async #close(release: boolean): Promise<void> {
    const { activeWork, calls, closing, grants, connections, streams, wheel } = this.#core
    closing.abort()
    const held = release ? grants.held() : []
    for (const grant of held) {
      grants.markReleased(grant)
      activeWork.whenIdle(grant.info.token, () => {
        releaseGrant(this.#core, grant, { timeoutMs: CLOSE_RELEASE_MS }).catch(() => {})
      })
    }
    // One timeout covers all steps.
    const timeout = new Timeout(() => {})
    const expired = new Promise<void>((resolve) => {
      timeout.due = () => resolve()
    })
    wheel.start(timeout, held.length > 0 ? CLOSE_RELEASE_MS : CLOSE_MS)
    await this.#closeFeatures()
    calls.close(false)
    if ((connections.open || held.length > 0) && calls.size + activeWork.awaited > 0) {
      const idle = new Promise<void>((resolve) => {
        calls.onIdle = () => {
          if (activeWork.awaited === 0) resolve()
        }
      })
      calls.setWaiter(timeout, true)
      await Promise.race([idle, expired])
      calls.setWaiter(timeout, false)
    }
    calls.close(true)
    streams?.lost()
    await Promise.race([connections.close(), expired.then(() => connections.drop())])
    wheel.clear(timeout)
  }
}

export function createLeaseClient(options: ClientOptions, environment: Environment = systemEnvironment): LeaseClient {
  return new LeaseClient(assemble(prepare(options, environment)))
}
