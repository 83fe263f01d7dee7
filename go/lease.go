package leasehold

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync"
	"time"
)

const (
	// checkInterval bounds the time until a lease notices a suspend, during which Go's timers stand still.
	checkInterval = 500 * time.Millisecond
	// Only a renewal shows a revocation, so a long TTL is renewed early, at up to 100 leases per second.
	earlyRenewal         = 3 * time.Second
	earlyRenewalPerLease = 10 * time.Millisecond
	overlapWarning       = "work has lost its lease, so another holder may overlap"
)

// Lease is a grant of a lock, of leadership or of a schedule's run. It is safe for concurrent use.
//
// Invariant: it is valid only while the cluster grants its slot to nobody else, unless an operator revokes it. Once it
// has ended, it never becomes valid again.
type Lease struct {
	client *Client
	claim
	granted grant
	ctx     context.Context

	mu sync.Mutex
	// ended is nil while the lease is valid.
	ended           *Error
	expiry, renewAt instant
	renewal         renewal
	// renewing is the renewal in flight, or nil.
	renewing *pendingRenewal
	// renewalErr is the error of the last renewal, if it failed.
	renewalErr *Error
	timer      *time.Timer
	// onEnd cancels the contexts, and leaves the client.
	onEnd func(cause error)
	// released is closed once the release has been answered or given up. It is nil before the release.
	released   chan struct{}
	releaseErr *Error
}

type pendingRenewal struct {
	done chan struct{}
	err  *Error
}

// Name returns the name of the lease.
func (l *Lease) Name() string { return l.name }

// Token returns the fencing token, which is higher than that of every earlier grant. Send it with each write, and let
// the resource reject a token below the highest that it has seen. Only that stops a holder that was paused.
func (l *Lease) Token() int64 { return l.granted.Token }

// Slot returns a number from 0 that no other current holder has.
func (l *Lease) Slot() int { return l.granted.Slot }

// Context returns a context that ends with the lease, and only then. Its cause is [ErrLost] or [ErrClosed].
func (l *Lease) Context() context.Context { return l.ctx }

// Remaining returns how long the lease stays valid without another renewal, or 0 if it has ended.
func (l *Lease) Remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.expireIfDue(l.client.clock.now())
}

// Ensure returns nil if the lease is valid for at least the given time. Call it before each step that needs the lease.
// It usually returns at once, and renews in the background. It waits for a renewal only if too little time is left.
func (l *Lease) Ensure(ctx context.Context, atLeast time.Duration) error {
	longest := validity(toMs(l.TTL), l.client.settings.Drift)
	if err := cmp.Or(checkContext(ctx), checkDuration("Ensure's duration", atLeast, time.Millisecond, longest)); err != nil {
		return err
	}
	// The first renewal that it waits for may have been sent long before.
	for renewals := 0; ; renewals++ {
		remaining, pending, err := l.use(ctx, atLeast, renewals < 2)
		switch {
		case err != nil || remaining >= atLeast:
			return exported(err)
		case renewals == 2:
			return errorf("UNREACHABLE", "a renewal of %s left only %v of %v; ask for less, or raise the TTL", l.name, remaining, atLeast)
		}
		if err := l.await(ctx, pending); err != nil {
			return err
		}
	}
}

// Renew extends the lease now, and waits for the result.
func (l *Lease) Renew(ctx context.Context) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	_, pending, err := l.use(ctx, forever, true)
	if err != nil {
		return err
	}
	return exported(l.await(ctx, pending))
}

// use starts a renewal if one is due, or if less than atLeast is left.
func (l *Lease) use(ctx context.Context, atLeast time.Duration, mayRenew bool) (time.Duration, *pendingRenewal, *Error) {
	for lease := range leasesOf(ctx) {
		if lease != l {
			lease.recordUse(0)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.client.clock.now()
	remaining := l.expireIfDue(now)
	if l.ended == nil {
		l.renewal.restart(now)
		if mayRenew && (remaining < atLeast || now.since(l.renewAt) >= 0) {
			l.startRenewal(remaining)
		}
	}
	return remaining, l.renewing, l.ended
}

func (l *Lease) await(ctx context.Context, pending *pendingRenewal) *Error {
	select {
	case <-pending.done:
	case <-l.ctx.Done():
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expireIfDue(l.client.clock.now()); l.ended == nil && l.renewing == pending {
		return endedError(ctx, nil)
	}
	return cmp.Or(l.ended, pending.err)
}

func (l *Lease) isRenewalError(err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.renewalErr != nil && errors.Is(err, l.renewalErr)
}

// start makes the lease follow its clock. cancelWork, if there is one, is called when it ends.
func (l *Lease) start(r renewal, cancelWork context.CancelCauseFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ctx, cancel := context.WithCancelCause(context.Background())
	forget := context.AfterFunc(l.client.open, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.end(closedError())
	})
	l.client.leases.Add(1)
	l.ctx, l.renewal = ctx, r
	l.onEnd = func(cause error) {
		forget()
		l.client.leases.Add(-1)
		if cancel(cause); cancelWork != nil {
			cancelWork(cause)
		}
	}
	l.renewal.since = l.client.clock.now()
	l.timer = time.AfterFunc(l.untilCheck(l.renewal.since), l.check)
	l.expireIfDue(l.renewal.since)
}

func (l *Lease) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.client.clock.now()
	remaining := l.expireIfDue(now)
	if l.ended != nil {
		return
	}
	if !l.renewal.onUse && now.since(l.renewAt) >= 0 {
		l.startRenewal(remaining)
	}
	l.timer.Reset(l.untilCheck(now))
}

// The methods from here to sendRenewal need the lock, once the lease has been started.

func (l *Lease) untilCheck(now instant) time.Duration {
	wait := min(checkInterval, -now.since(l.expiry), l.renewal.left(now))
	if !l.renewal.onUse && l.renewing == nil {
		wait = min(wait, -now.since(l.renewAt))
	}
	return wait
}

// expireIfDue returns the validity that is left.
func (l *Lease) expireIfDue(now instant) time.Duration {
	remaining := -now.since(l.expiry)
	switch {
	case l.ended != nil:
	case l.client.open.Err() != nil: // Close can return before the lease's own goroutine has run.
		l.end(closedError())
	case remaining <= 0 && l.renewalErr != nil:
		l.end(l.lossError("unreachable", "its renewal failed: "+l.renewalErr.Detail))
	case remaining <= 0 && l.renewing != nil:
		l.end(l.lossError("unreachable", "its renewal got no reply"))
	case remaining <= 0 && l.renewal.onUse:
		l.end(l.lossError("expired", "neither Ensure nor Renew was called within its TTL of "+l.TTL.String()))
	case remaining <= 0:
		l.end(l.lossError("expired", "the process was paused, or its clock jumped"))
	case l.renewal.left(now) <= 0:
		l.end(l.lossError("expired", "its work outlasted the limit of "+l.renewal.limit.String()+"; raise RenewFor"))
	default:
		return remaining
	}
	return 0
}

func (l *Lease) lossError(reason, detail string) *Error {
	return &Error{Code: "LEASE_LOST", Reason: reason, Detail: "lost the lease " + l.name + ": " + detail}
}

func (l *Lease) end(cause *Error) {
	if l.ended == nil {
		l.ended = cause
		l.timer.Stop()
		l.onEnd(cause)
	}
}

// extend applies an expiry, unless the current one is later, and reports whether it lies ahead.
func (l *Lease) extend(expiry instant) bool {
	now := l.client.clock.now()
	if now.since(expiry) < now.since(l.expiry) {
		l.expiry = expiry
	}
	remaining := -now.since(l.expiry)
	early := max(earlyRenewal, time.Duration(l.client.leases.Load())*earlyRenewalPerLease)
	l.renewAt = now.add(min(remaining/3, early))
	return remaining > 0
}

func (l *Lease) startRenewal(remaining time.Duration) {
	if l.renewing != nil {
		return
	}
	if !l.client.addTask() {
		l.end(closedError())
		return
	}
	pending := &pendingRenewal{done: make(chan struct{})}
	l.renewing = pending
	go func() {
		defer l.client.tasks.Done()
		defer close(pending.done)
		expiry, err := l.sendRenewal(l.ctx, remaining)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.renewalErr, pending.err = err, err
		if err != nil && err.Code == "LEASE_LOST" {
			l.end(l.lossError(err.Reason, "the cluster reports it as "+err.Reason))
		}
		now := l.client.clock.now()
		left := l.expireIfDue(now) // A late reply does not revive it.
		if l.renewing = nil; l.ended != nil {
			return
		}
		if l.renewAt = now.add(max(min(left/3, time.Second), backoffBase)); err == nil {
			l.extend(expiry)
		}
		l.timer.Reset(l.untilCheck(now))
	}()
}

type tokenBody struct {
	Token  int64  `json:"token"`
	Record string `json:"record,omitzero"`
	outcome
}

func (l *Lease) sendRenewal(ctx context.Context, timeout time.Duration) (instant, *Error) {
	renewed := &grant{}
	k := &call{
		method: http.MethodPost, path: route("leases", l.name, "/renew"), into: renewed,
		body: fixed(tokenBody{Token: l.Token(), Record: l.record}), lane: laneRenewal, isPersistent: true, timeout: timeout,
	}
	if err := l.client.send(ctx, k); err != nil {
		return instant{}, err
	}
	return l.client.clock.expiry(k.sent, renewed), nil
}

// Release ends the lease. It takes no context, because it must also work after one has ended. It waits up to 2 s for
// the cluster, and then goes on in the background. It returns [ErrLost] if the lease had been lost, and can be repeated.
func (l *Lease) Release() error {
	return exported(l.release(func(loss *Error) outcome {
		if loss != nil && loss.Code == "LEASE_LOST" { // A deferred call drops the error.
			l.client.warn(overlapWarning, l.name, loss)
		}
		if l.record == "leader" { // A leader may step down, but a run has not succeeded until its work returns.
			return l.client.outcomeOf(l, loss, nil)
		}
		return outcome{}
	}))
}

// release returns the loss, if there was one. outcomeOf gets it too.
func (l *Lease) release(outcomeOf func(loss *Error) outcome) *Error {
	l.mu.Lock()
	isFirst := l.released == nil
	if isFirst {
		l.expireIfDue(l.client.clock.now())
		l.releaseErr, l.released = l.ended, make(chan struct{})
		l.end(l.lossError("released", "it was released"))
	}
	loss, released := l.releaseErr, l.released
	l.mu.Unlock()
	if isFirst {
		body := fixed(tokenBody{Token: l.Token(), outcome: outcomeOf(loss)})
		k := &call{method: http.MethodPost, path: route("leases", l.name, "/release"), body: body, timeout: l.TTL}
		k.batchable = &batchable{operation: "release", name: l.name}
		l.client.cleanUp(k, l.finishRelease)
	}
	select {
	case <-released:
	case <-time.After(closeWait):
		l.client.warn("a release has no reply yet; the lease stays held until it arrives, or for its TTL", l.name, nil)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.releaseErr
}

func (l *Lease) finishRelease(err *Error) {
	defer close(l.released)
	switch {
	case err == nil:
	case err.Reason == "revoked":
		l.mu.Lock()
		defer l.mu.Unlock()
		l.releaseErr = cmp.Or(l.releaseErr, l.lossError(err.Reason, "the cluster reports it as revoked"))
	case err.Code != "LEASE_LOST":
		l.client.warn("a release has failed; the lease stays held for its TTL", l.name, err)
	}
}
