package leasehold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// ignoredAfter is within the 30 s that Kubernetes gives a pod.
const ignoredAfter = 20 * time.Second

// LeaseOptions are the options of [Client.WithLease].
type LeaseOptions struct {
	// TTL is as in [AcquireOptions].
	TTL time.Duration
	// Wait is as in [AcquireOptions].
	Wait time.Duration
	// NoWait is as in [AcquireOptions].
	NoWait bool
	// Slots is as in [AcquireOptions].
	Slots int
	// LockDelay is as in [AcquireOptions].
	LockDelay time.Duration
	// Meta is as in [AcquireOptions].
	Meta string
	// RenewFor limits the whole work, which loses the lease after that. By default, the limit is an hour, or the TTL if
	// that is longer, and starts over at each [Lease.Ensure].
	RenewFor time.Duration
	// RenewOnUse lets only [Lease.Ensure] and [Lease.Renew] renew, so work that hangs loses the lease after one TTL.
	RenewOnUse bool
}

// LeadOptions are the options of [Client.Lead].
type LeadOptions struct {
	// TTL is how long a crashed leader blocks its successor. The default is 10 s.
	TTL time.Duration
	// LockDelay delays the successor of a leader whose lease has expired or was revoked. It does not apply if the work
	// returns, and the release reaches the cluster first.
	LockDelay time.Duration
	// Meta is text that [Client.Get] shows to others, such as the leader's address.
	Meta string
	// RenewFor limits each term. By default there is no limit, so a leader that hangs keeps its lease.
	RenewFor time.Duration
	// RenewOnUse lets only [Lease.Ensure] and [Lease.Renew] renew, so a leader that hangs is replaced after one TTL.
	RenewOnUse bool
}

// Work runs under a lease. If the lease is lost, ctx is canceled with the cause [ErrLost], and the work must stop.
type Work func(ctx context.Context, lease *Lease) error

// WithLease waits for a lease, renews it while work runs, and releases it once work has returned or panicked.
// It returns the work's error. If the lease was lost, it returns [ErrLost], even if the work has succeeded.
//
// If ctx ends, so does the work's context. The lease is still renewed until the work returns. After a panic, the lease
// is released, and the panic goes on.
//
// Leases are not reentrant: with the work's context, a call that would wait for the same lease returns [ErrInvalid].
func (c *Client) WithLease(ctx context.Context, name string, options LeaseOptions, work Work) error {
	o := options
	want := claim{name: name, AcquireOptions: AcquireOptions{o.TTL, o.Wait, o.NoWait, o.Slots, o.LockDelay, o.Meta}}
	r, err := renewalFor(o.TTL, o.RenewFor, o.RenewOnUse, time.Hour)
	if err := cmp.Or(want.check(ctx, name), err, checkPresent("work", work != nil)); err != nil {
		return err
	}
	lease, err := c.acquire(ctx, want)
	if err != nil {
		return err
	}
	return resultOf(c.run(ctx, lease, r, work))
}

// Lead waits until this process is the leader, also through any outage, and runs work. If the lease is lost, it waits
// for work to return, and campaigns again. It also does so if work returns [ErrUnavailable], or the error of a renewal
// from [Lease.Ensure] or [Lease.Renew]. Otherwise it releases the lease, and returns the work's result.
//
// If ctx ends, so does the work's context. The lease is still renewed until the work returns. Lead then returns the
// work's error, or else ctx.Err().
func (c *Client) Lead(ctx context.Context, name string, options LeadOptions, work Work) error {
	o := options
	want := claim{name: name, AcquireOptions: AcquireOptions{TTL: o.TTL, LockDelay: o.LockDelay, Meta: o.Meta}, record: "leader"}
	r, err := renewalFor(o.TTL, o.RenewFor, o.RenewOnUse, 0)
	if err := cmp.Or(want.check(ctx, name), err, checkPresent("work", work != nil)); err != nil {
		return err
	}
	for hasLed := false; ; hasLed = true {
		lease, err := c.acquire(ctx, want)
		if err != nil && hasLed && errors.Is(err, ErrForbidden) { // A credential that has worked is often being replaced.
			c.warn("cannot campaign", name, err)
			sleep(ctx, time.Second)
			continue
		}
		if err != nil {
			return err
		}
		isDone := false
		loss, workErr := c.run(ctx, lease, r, func(ctx context.Context, lease *Lease) error {
			err := work(ctx, lease)
			isDone = err == nil && lease.Remaining() > 0
			return err
		})
		// A renewal fails just before the lease expires, so the work can see an outage before the loss.
		if loss == nil && ctx.Err() == nil && (errors.Is(workErr, ErrUnavailable) || lease.isRenewalError(workErr)) {
			c.log("gave up the leadership", name, workErr)
			sleep(ctx, time.Second)
			continue
		}
		if loss == nil {
			return cmp.Or(workErr, ctx.Err())
		}
		if loss.Code == "CLOSED" {
			return resultOf(loss, workErr)
		}
		c.log("lost the leadership", name, resultOf(loss, workErr))
		if isDone { // Only the release has shown the loss, so that is not why the work has returned.
			return ctx.Err()
		}
	}
}

// run starts the lease, calls work, and releases the lease. loss is nil if the lease was valid until work had returned.
func (c *Client) run(ctx context.Context, lease *Lease, r renewal, work Work) (loss *Error, err error) {
	defer c.delayClose()()
	workCtx, cancel := context.WithCancelCause(withLease(ctx, lease))
	lease.start(r, cancel)
	if r.limit > 0 && !r.isDefault {
		for outer := range leasesOf(ctx) {
			outer.recordUse(1)
			context.AfterFunc(lease.ctx, func() { outer.recordUse(-1) })
		}
	}
	// Without a recover, a panic goes on with its own stack.
	err = panicked{}
	defer func() {
		// Stopping a leader is no failure.
		isStopped := lease.record == "leader" && ctx.Err() != nil && errors.Is(err, ctx.Err())
		loss = lease.release(func(loss *Error) outcome {
			if isStopped {
				return c.outcomeOf(lease, loss, nil)
			}
			return c.outcomeOf(lease, loss, err)
		})
	}()
	working, endWork := context.WithCancel(c.open)
	defer endWork()
	defer context.AfterFunc(lease.ctx, func() { lease.warnOfOverlap(working) })()
	defer c.warnIfIgnored(workCtx, lease.name)()
	return nil, work(workCtx, lease)
}

// warnIfIgnored explains a call that hangs because its work goes on after workCtx. The returned function ends the watch.
func (c *Client) warnIfIgnored(workCtx context.Context, name string) func() {
	working, endWork := context.WithCancel(c.open)
	stop := context.AfterFunc(workCtx, func() {
		if sleep(working, ignoredAfter) {
			c.warn("still waiting for work whose context has ended; it must return", name, context.Cause(workCtx))
		}
	})
	return func() { stop(); endWork() }
}

// warnOfOverlap follows the end of a lease under its work, which may hang and so never return the loss.
func (l *Lease) warnOfOverlap(working context.Context) {
	l.mu.Lock()
	now := l.client.clock.now()
	loss, untilExpiry, isOverrun := l.ended, -now.since(l.expiry), l.renewal.left(now) <= 0
	l.mu.Unlock()
	if loss.Code == "LEASE_LOST" && loss.Reason != "released" && (!isOverrun || sleep(working, untilExpiry)) {
		l.client.warn(overlapWarning, l.name, loss)
	}
}

// resultOf leaves out an error of the work that only repeats the loss.
func resultOf(loss *Error, workErr error) error {
	switch {
	case loss == nil:
		return workErr
	case workErr == nil, errors.Is(workErr, context.Canceled), errors.Is(workErr, loss):
		return loss
	}
	return errors.Join(loss, workErr)
}

type panicked struct{}

func (panicked) Error() string { return "the work panicked" }

// outcome is what a release adds to the record of a leader or a schedule.
type outcome struct {
	Runs     int    `json:"runs,omitzero"`
	Failures int    `json:"failures,omitzero"`
	Error    string `json:"error,omitzero"`
	Message  string `json:"message,omitzero"`
}

func (c *Client) outcomeOf(lease *Lease, loss *Error, err error) outcome {
	switch {
	case lease.record == "":
		return outcome{}
	case loss != nil && loss.Code == "LEASE_LOST":
		return outcome{Runs: 1, Failures: 1, Error: "timeout"}
	case loss != nil && lease.record == "job":
		return outcome{Runs: 1, Failures: 1, Error: "released"}
	case loss != nil || err == nil:
		return outcome{Runs: 1}
	}
	failed := outcome{Runs: 1, Failures: 1, Error: clip(classOf(err), 128)}
	if c.settings.RecordErrorMessages {
		failed.Message = clip(err.Error(), 256)
	}
	return failed
}

// classOf names the first type in the error's chain that says more than "error", and has no secret.
func classOf(err error) string {
	for ; err != nil; err = errors.Unwrap(err) {
		switch err {
		case panicked{}:
			return "panic"
		case context.Canceled, context.DeadlineExceeded:
			return err.Error()
		}
		if class := strings.TrimPrefix(fmt.Sprintf("%T", err), "*"); !strings.HasPrefix(class, "fmt.") && !strings.HasPrefix(class, "errors.") {
			return class
		}
	}
	return "error"
}

func clip(text string, bytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytes)], "")
}
