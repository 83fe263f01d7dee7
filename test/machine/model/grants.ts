/** The part of the naive model (model.ts) that grants leases, ends grants, picks the next waiter and emits events. */
import type { Acquire, AuditCause, AuditType, LossReason, QuotaSet, Reply } from '@leasehold/protocol'
import { ERRORS, OFFERED, OK, quotaFields } from '@leasehold/protocol'
import { type Delay, drop, errorReply, type Grant, ModelMemory, type Waiter } from './memory.js'

export class ModelGrants extends ModelMemory {
  timeoutMs(w: Waiter): number {
    return w.lostMs === null ? w.deadlineMs : Math.min(w.deadlineMs, w.lostMs + this.limits.lostWaiterKeptMs)
  }

  grantOf(name: string): Grant | undefined {
    return this.grants.find((g) => g.name === name)
  }
  delayOf(name: string): Delay | undefined {
    return this.delays.find((d) => d.grant.name === name)
  }
  queueOf(name: string): Waiter[] {
    return this.waiting
      .filter((w) => w.command.name === name)
      .sort((a, b) => b.command.priority - a.command.priority || a.id - b.id)
  }

  /** Processes a pending expiry before a command uses the name. */
  expireIfDue(name: string): void {
    const grant = this.grantOf(name)
    if (grant !== undefined && grant.endMs <= this.watermarkMs) this.expire(grant)
    const delay = this.delayOf(name)
    if (delay !== undefined && delay.untilMs <= this.watermarkMs) this.endDelay(delay)
  }

  expire(g: Grant): void {
    this.end(g, 'expired', 'expired', g.claimed ? 'ttl' : 'unclaimed', g.principal)
  }

  end(g: Grant, type: AuditType, reason: LossReason, cause: AuditCause, principal: string): void {
    this.tombstones.push({ token: g.token, name: g.name, reason, to: null, atMs: this.timeMs })
    const endedMs = reason === 'expired' ? g.endMs : this.timeMs
    const unclean = g.claimed && g.lockDelayMs > 0 && (reason === 'expired' || reason === 'revoked')
    const untilMs = endedMs + g.lockDelayMs
    if (unclean && untilMs > this.watermarkMs) {
      drop(this.grants, g)
      this.delays.push({ grant: g, untilMs })
      this.emit(type, g, reason, cause, principal, true)
      return
    }
    const next = this.nextFor(g.name)
    drop(this.grants, g)
    this.emit(type, g, reason, cause, principal, next === undefined)
    if (next !== undefined) this.offer(next, 'queue')
  }

  endDelay(d: Delay): void {
    const next = this.nextFor(d.grant.name)
    drop(this.delays, d)
    if (next !== undefined) this.offer(next, 'queue')
  }

  /** Chooses the next waiter, after timing out any expired ones at the head of the queue. */
  nextFor(name: string): Waiter | undefined {
    for (const w of this.queueOf(name)) {
      if (this.timeoutMs(w) > this.timeMs) return this.choose(this.queueOf(name))
      this.timeOut(w)
    }
    return undefined
  }

  /** The first waiter that has not timed out. From format 3 on, connected waiters go first. */
  choose(queue: Waiter[]): Waiter | undefined {
    const still = queue.filter((w) => this.timeoutMs(w) > this.timeMs)
    return (this.format >= 3 ? still.find((w) => w.lostMs === null) : undefined) ?? still[0]
  }

  offer(w: Waiter, cause: AuditCause): void {
    drop(this.waiting, w)
    const windowMs = Math.min(this.limits.claimWithinMs, w.command.ttlMs)
    const g = this.newGrant(w.command, this.timeMs + windowMs, false)
    this.emit('offered', g, null, cause, g.principal, false)
    this.recordWaiterOutcome(w.id, { kind: 'granted', token: g.token })
    this.settled.push({ waiter: w.id, reply: { code: OFFERED, fields: [g.token, windowMs, g.ttlMs, false] } })
  }

  newGrant(command: Acquire, endMs: number, claimed: boolean): Grant {
    const { name, holder, principal, ttlMs, lockDelayMs, meta } = command
    const g = { name, holder, principal, token: ++this.token, ttlMs, endMs, lockDelayMs, meta, renewals: 0, claimed }
    this.grants.push(g)
    return g
  }

  /** Ends a wait without an offer. */
  timeOut(w: Waiter): void {
    drop(this.waiting, w)
    if (this.timeoutMs(w) < w.deadlineMs) {
      this.recordWaiterOutcome(w.id, { kind: 'evicted', deadlineMs: w.deadlineMs })
      this.settled.push({ waiter: w.id, reply: errorReply('OUTCOME_UNKNOWN') })
      return
    }
    const by = this.blockerOf(w.command.name)!
    this.recordWaiterOutcome(w.id, { kind: 'held', ...by })
    this.settled.push({ waiter: w.id, reply: this.held(by, false) })
  }

  blockerOf(name: string): { holder: string; untilMs: number; meta: string | null } | undefined {
    const g = this.grantOf(name)
    if (g !== undefined) return { holder: g.holder, untilMs: g.endMs, meta: g.meta }
    const d = this.delayOf(name)
    return d && { holder: d.grant.holder, untilMs: d.untilMs, meta: d.grant.meta }
  }

  emit(type: AuditType, g: Grant, reason: LossReason | null, cause: AuditCause, principal: string, vacant: boolean) {
    this.copyPoolEvents()
    this.events.push({
      seq: ++this.historyRange.last,
      type,
      name: g.name,
      holder: g.holder,
      token: g.token,
      reason,
      cause,
      principal,
      wallMs: this.entry.wallMs,
      clusterMs: this.timeMs,
      member: this.entry.member,
      term: this.term,
      renewals: g.renewals,
      vacant,
    })
  }
  held(by: { holder: string; untilMs: number; meta: string | null }, replayed: boolean): Reply {
    const leftMs = Math.max(0, by.untilMs - this.timeMs)
    return { code: ERRORS.LEASE_HELD.wire, fields: [by.holder, leftMs, by.meta, replayed] }
  }

  /** Models only the version and the event of a valid quota change. Other checkers cover draws. */
  quotaSet({ name, spec, principal }: QuotaSet): Reply {
    const text = JSON.stringify(quotaFields(spec))
    const before = this.quotas.get(name)
    if (before?.text === text) return { code: OK, fields: [before.version, false] }
    this.copyPoolEvents()
    const version = ++this.token
    this.quotas.set(name, { text, version })
    const { wallMs, member } = this.entry
    const which = {
      seq: ++this.historyRange.last,
      type: 'quotaSet',
      name,
      holder: '',
      token: version,
      reason: null,
      cause: 'quota',
    }
    const at = { wallMs, clusterMs: this.timeMs, member, term: this.term, renewals: 0, vacant: false }
    this.events.push({ ...which, principal, ...at } as never)
    return { code: OK, fields: [version, false] }
  }
}
