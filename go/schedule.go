package leasehold

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"
)

// Missed selects what happens to due times that pass during an outage, a pause or a run.
type Missed string

const (
	MissedLatest Missed = "latest" // One run covers them all. This is the default.
	MissedAll    Missed = "all"    // Each gets its own run, in order.
	MissedSkip   Missed = "skip"   // Like MissedLatest, but only within Grace.
)

// ScheduleOptions are the options of [Client.Schedule]. It needs Cron or Every.
type ScheduleOptions struct {
	// Cron has five fields, or six with the seconds first, or is a name such as "@daily".
	Cron string
	// TimeZone is the IANA time zone of Cron. The default is UTC.
	TimeZone string
	// Every is the time between due times, counted from the Unix epoch.
	Every time.Duration
	// Missed selects what happens to due times that were missed. The default is [MissedLatest].
	Missed Missed
	// Grace is how long a due time may wait before the job is overdue. The default is 5 minutes.
	Grace time.Duration
	// Jitter delays each start by a fixed time below it.
	Jitter time.Duration
	// Attempts is the most runs for one due time. The default is 1.
	Attempts int
	// RetryDelay is the first backoff between attempts. The default is 1 s.
	RetryDelay time.Duration
	// TTL is how soon a crashed run is noticed. The default is 10 s.
	TTL time.Duration
	// RenewFor limits each run. By default, the limit is a day, and starts over at each [Lease.Ensure].
	RenewFor time.Duration
	// Drain is how long a run may go on after Schedule's context has ended, before its own ends. It has then failed,
	// whatever it returns. The default is 25 s.
	Drain time.Duration
	// OnError gets the errors of runs, and lasting failures to reach the cluster. By default they are logged.
	OnError func(error)
}

// Run is one run of a schedule. It covers the time from PreviousAt to ScheduledAt.
type Run struct {
	// PreviousAt is the due time up to which earlier runs have succeeded. Key the run's writes by it.
	PreviousAt time.Time
	// ScheduledAt is the run's due time.
	ScheduledAt time.Time
	// Attempt counts from 1.
	Attempt int
	// IsManual is true if ScheduledAt is the time of an operator's trigger.
	IsManual bool
	// Lease is the lease that the run holds.
	Lease *Lease
}

type pollBody struct {
	Holder       string `json:"holder"`
	Store        bool   `json:"store,omitzero"`
	Cron         string `json:"cron,omitzero"`
	TimeZone     string `json:"timeZone,omitzero"`
	EveryMs      int64  `json:"everyMs,omitzero"`
	Missed       Missed `json:"missed,omitzero"`
	GraceMs      int64  `json:"graceMs,omitzero"`
	JitterMs     int64  `json:"jitterMs,omitzero"`
	Attempts     int    `json:"attempts,omitzero"`
	RetryDelayMs int64  `json:"retryDelayMs,omitzero"`
}

type pollAnswer struct {
	WaitMs *int64 `json:"waitMs"`
}

func (a *pollAnswer) isFromMember() bool { return a.WaitMs != nil }

// check leaves the rules of a schedule to the cluster.
func (o *ScheduleOptions) check() *Error {
	if (o.Cron == "") == (o.Every == 0) {
		return invalid("set either Cron or Every")
	}
	return cmp.Or(
		checkText("Cron", o.Cron),
		checkText("TimeZone", o.TimeZone),
		checkText("Missed", string(o.Missed)),
		checkDuration("Every", o.Every, time.Second, forever),
		checkDuration("Grace", o.Grace, time.Second, forever),
		checkDuration("Jitter", o.Jitter, time.Millisecond, forever),
		checkDuration("RetryDelay", o.RetryDelay, time.Millisecond, forever),
		checkDuration("Drain", o.Drain, time.Millisecond, forever),
	)
}

// Schedule runs work at each due time, on one of the processes that call it with the same name. The cluster keeps the
// due times, so none is lost in a deploy or an outage.
//
// It goes on after a run has failed. It returns only if the cluster refuses the schedule, the client is closed, or ctx has
// ended and any run has returned. The error is never nil.
func (c *Client) Schedule(ctx context.Context, name string, options ScheduleOptions, work func(ctx context.Context, run Run) error) error {
	o := options
	want := claim{name: name, AcquireOptions: AcquireOptions{TTL: o.TTL, NoWait: true}, record: "job"}
	r, err := renewalFor(o.TTL, o.RenewFor, false, day)
	if err := cmp.Or(want.check(ctx, name), o.check(), err, checkPresent("work", work != nil)); err != nil {
		return err
	}
	if o.OnError == nil {
		o.OnError = func(err error) { c.log("a schedule has failed", name, err) }
	}
	poll := pollBody{
		Holder: c.settings.Holder, Store: true, Cron: o.Cron, TimeZone: o.TimeZone, EveryMs: toMs(o.Every), Missed: o.Missed,
		GraceMs: toMs(o.Grace), JitterMs: toMs(o.Jitter), Attempts: o.Attempts, RetryDelayMs: toMs(o.RetryDelay),
	}
	loopCtx, cancel := until(ctx, c.open)
	defer cancel()
	// reported is the kind of the failure that OnError has had since the last success.
	var reported string
	for failures, wait := 0, time.Duration(0); sleep(loopCtx, wait); {
		var lease *Lease
		if wait, lease, err = c.claimRun(loopCtx, want, &poll); lease != nil {
			if err := c.runScheduled(ctx, lease, r, cmp.Or(o.Drain, billingWait), work); err != nil {
				o.OnError(err)
			}
		}
		switch {
		case err == nil:
			failures, reported = 0, ""
		case loopCtx.Err() != nil:
		case poll.Store && !errors.Is(err, ErrUnavailable):
			return err
		default:
			if kind := kindOfFailure(err); kind != reported {
				reported = kind
				o.OnError(err)
			}
			failures++
			wait = rand.N(min(backoffBase<<min(failures, 10), 5*time.Second))
		}
	}
	return endedError(loopCtx, nil)
}

func kindOfFailure(err *Error) string {
	if err.isOutage() {
		return "outage"
	}
	return err.Code
}

// claimRun returns the lease of a run that is due, or else the time until the next poll.
func (c *Client) claimRun(ctx context.Context, want claim, poll *pollBody) (time.Duration, *Lease, *Error) {
	var answer pollAnswer
	k := &call{method: http.MethodPost, path: route("jobs", want.name, "/poll"), body: fixed(*poll), into: &answer}
	k.timeout, k.isPersistent = c.settings.Timeout, true
	if err := c.send(ctx, k); err != nil {
		return 0, nil, err
	}
	if poll.Store = false; *answer.WaitMs > 0 {
		return fromMs(*answer.WaitMs), nil, nil
	}
	lease, err := c.acquire(ctx, want)
	if err != nil && err.Code == "LEASE_HELD" {
		return 100 * time.Millisecond, nil, nil
	}
	return 0, lease, err
}

// runScheduled lets a run outlast ctx by drain, so that a deploy does not fail it.
func (c *Client) runScheduled(ctx context.Context, lease *Lease, r renewal, drain time.Duration, work func(context.Context, Run) error) error {
	runCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		sleep(runCtx, drain)
		cancel()
	})()
	span := lease.granted.Run
	run := Run{
		PreviousAt: time.UnixMilli(span.PreviousAtMs).UTC(), ScheduledAt: time.UnixMilli(span.ScheduledAtMs).UTC(),
		Attempt: lease.granted.Recorded.Attempt, IsManual: span.IsManual, Lease: lease,
	}
	return resultOf(c.run(runCtx, lease, r, func(ctx context.Context, _ *Lease) error {
		if err := work(ctx, run); err != nil || runCtx.Err() == nil {
			return err
		}
		// Work often returns nil when its context ends, and a success would skip the rest of its period.
		return errorf("ABORTED", "the run of %s outlasted the Drain of %v", lease.name, drain).with(runCtx.Err())
	}))
}
