package leasehold

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// defaultValidity is that of a TTL of 10 s.
const defaultValidity = 8998 * time.Millisecond

type validityVectors struct {
	Margins []struct {
		RemainingMs, ValidityMs int64
		Drift                   float64
	}
	Scenarios []struct {
		Name          string
		TTLMs, WaitMs int64
		Steps         []struct {
			Call                 string
			SleepMs, RemainingMs int64
			Exchanges            []struct {
				Request   string
				LatencyMs int64
				Status    int
				Body      object
			}
		}
	}
}

func TestValidityVectors(t *testing.T) {
	vectors := readVectors[validityVectors](t, "validity")
	for _, v := range vectors.Margins {
		same(t, "validity", validity(v.RemainingMs, v.Drift), fromMs(v.ValidityMs))
	}
	for _, v := range vectors.Scenarios {
		virtualWith(t, v.Name, Config{Drift: driftMin}, func(t *testing.T, c *testCluster) {
			var lease *Lease
			var want, got []string
			for _, step := range v.Steps {
				replies := []reply{}
				for _, e := range step.Exchanges {
					e.Body["status"] = e.Status
					replies, want = append(replies, reply{status: e.Status, body: e.Body, after: fromMs(e.LatencyMs)}), append(want, e.Request)
				}
				exchanges := inTurn(append(replies, noReply)...)
				c.on("acquire", exchanges)
				c.on("renew", exchanges)
				switch step.Call {
				case "acquire":
					var err error
					lease, err = c.Acquire(t.Context(), "n", AcquireOptions{TTL: fromMs(v.TTLMs), Wait: fromMs(v.WaitMs), NoWait: v.WaitMs == 0})
					must(t, err)
				case "renew":
					same(t, "lost", errors.Is(lease.Renew(t.Context()), ErrLost), step.RemainingMs == 0)
				default:
					advance(fromMs(step.SleepMs))
				}
				same(t, "remaining", lease.Remaining(), fromMs(step.RemainingMs))
			}
			for _, r := range c.sent("acquire", "renew") {
				got = append(got, r.kind)
			}
			same(t, "requests", got, want)
		})
	}
}

func untilLost(ctx context.Context, _ *Lease) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestClock(t *testing.T) {
	acquire := func(t *testing.T, c *testCluster) *Lease {
		lease, err := c.Acquire(t.Context(), "n", AcquireOptions{})
		must(t, err)
		return lease
	}
	virtual(t, "a suspend shortens a lease, and then ends it", func(t *testing.T, c *testCluster) {
		lease := acquire(t, c)
		c.suspended.Add(int64(5 * time.Second))
		same(t, "remaining", lease.Remaining(), defaultValidity-5*time.Second)
		c.suspended.Add(int64(5 * time.Second))
		fails(t, lease.Ensure(t.Context(), 0), ErrLost)
		same(t, "renewals", len(c.sent("renew")), 0)
	})
	virtual(t, "work that does not ask notices a suspend", func(t *testing.T, c *testCluster) {
		start := time.Now()
		fails(t, c.WithLease(t.Context(), "n", LeaseOptions{}, func(ctx context.Context, lease *Lease) error {
			c.suspended.Add(int64(time.Minute))
			return untilLost(ctx, lease)
		}), ErrLost)
		same(t, "time", time.Since(start), checkInterval)
	})
	virtual(t, "a clock that stood still ends the other leases at the next grant", func(t *testing.T, c *testCluster) {
		first := acquire(t, c)
		c.on("acquire", always(success(object{"token": 8, "remainingMs": 10_000, "clusterMs": 5001})))
		acquire(t, c)
		same(t, "remaining", first.Remaining(), defaultValidity-5*time.Second)
		c.on("acquire", always(success(object{"token": 9, "remainingMs": 10_000, "clusterMs": 20_000})))
		must(t, acquire(t, c).Ensure(t.Context(), time.Second))
		same(t, "remaining", first.Remaining(), 0)
	})
	virtualWith(t, "a slow clock raises the drift", Config{Drift: driftMin}, func(t *testing.T, c *testCluster) {
		lease, start := acquire(t, c), time.Now()
		c.on("renew", func(*received) reply {
			return success(object{"token": 7, "remainingMs": 10_000, "clusterMs": time.Since(start).Milliseconds() * 108 / 100})
		})
		for range 20 {
			advance(2 * time.Second)
			must(t, lease.Renew(t.Context()))
			between(t, "remaining, by the cluster's clock", lease.Remaining()*108/100, 9*time.Second, 10*time.Second)
		}
	})
	t.Run("the longest elapsed time counts", func(t *testing.T) {
		for _, later := range []instant{{5, 1, -9}, {1, 5, 1}, {1, 1, 5}} {
			same(t, "elapsed", later.since(instant{}), 5)
		}
	})
	t.Run("Linux has an uptime", func(t *testing.T) {
		same(t, "uptime", uptime() > 0, runtime.GOOS == "linux" || runtime.GOOS == "android")
	})
}

func TestRenewalLimits(t *testing.T) {
	renewRarely := func(c *testCluster) { c.on("renew", always(success(object{"token": 7, "remainingMs": 600_000}))) }
	lasts := func(name string, options LeaseOptions, want time.Duration, before func(context.Context, *testCluster, *Lease) error) {
		virtual(t, name, func(t *testing.T, c *testCluster) {
			if want >= time.Hour {
				renewRarely(c)
			}
			start := time.Now()
			fails(t, c.WithLease(t.Context(), "n", options, func(ctx context.Context, lease *Lease) error {
				if before != nil {
					must(t, before(ctx, c, lease))
				}
				<-ctx.Done()
				same(t, "time", time.Since(start), want)
				fails(t, context.Cause(ctx), ErrLost)
				renewals := len(c.sent("renew"))
				advance(time.Minute)
				fails(t, lease.Renew(t.Context()), ErrLost)
				same(t, "renewals after the loss", len(c.sent("renew")), renewals)
				same(t, "releases before the return", len(c.sent("release")), len(c.sent("acquire"))-1)
				return nil
			}), ErrLost)
			same(t, "releases", len(c.sent("release")), len(c.sent("acquire")))
		})
	}
	ensureAfter := func(wait time.Duration) func(context.Context, *testCluster, *Lease) error {
		return func(ctx context.Context, _ *testCluster, lease *Lease) error {
			advance(wait)
			return lease.Ensure(ctx, time.Second)
		}
	}
	nested := func(ctx context.Context, c *testCluster, _ *Lease) error {
		c.WithLease(ctx, "inner", LeaseOptions{RenewFor: 90 * time.Minute}, untilLost)
		return nil
	}
	lasts("the default is an hour", LeaseOptions{}, time.Hour, nil)
	lasts("the default starts over at a use", LeaseOptions{}, 70*time.Minute, ensureAfter(10*time.Minute))
	lasts("a stated limit does not", LeaseOptions{RenewFor: time.Minute}, time.Minute, ensureAfter(30*time.Second))
	lasts("the default waits for a nested limit", LeaseOptions{}, 150*time.Minute, nested)
	lasts("RenewOnUse has no timer", LeaseOptions{RenewOnUse: true}, 5*time.Second+defaultValidity, ensureAfter(5*time.Second))
	lasts("an outage ends the lease with its validity", LeaseOptions{}, defaultValidity, func(_ context.Context, c *testCluster, _ *Lease) error {
		c.on("renew", always(noReply))
		return nil
	})
	virtual(t, "a stated limit ends nested work", func(t *testing.T, c *testCluster) {
		start := time.Now()
		fails(t, c.WithLease(t.Context(), "n", LeaseOptions{RenewFor: time.Minute}, func(ctx context.Context, _ *Lease) error {
			return nested(ctx, c, nil)
		}), ErrLost)
		same(t, "time", time.Since(start), time.Minute)
	})
	virtual(t, "a leader has no limit", func(t *testing.T, c *testCluster) {
		renewRarely(c)
		same(t, "error", c.Lead(within(t, 2*time.Hour), "n", LeadOptions{}, untilLost), context.DeadlineExceeded)
		same(t, "campaigns", len(c.sent("acquire")), 1)
	})
}

func TestWork(t *testing.T) {
	failed := errors.New("failed")
	runners := map[string]func(context.Context, *Client, func()) error{
		"WithLease": func(ctx context.Context, c *Client, work func()) error {
			return c.WithLease(ctx, "n", LeaseOptions{}, func(context.Context, *Lease) error { work(); return nil })
		},
		"Lead": func(ctx context.Context, c *Client, work func()) error {
			return c.Lead(ctx, "n", LeadOptions{}, func(context.Context, *Lease) error { work(); return nil })
		},
		"Schedule": func(ctx context.Context, c *Client, work func()) error {
			return c.Schedule(ctx, "n", ScheduleOptions{Every: time.Hour}, func(context.Context, Run) error { work(); return nil })
		},
	}
	for name, run := range runners {
		for ending, want := range map[string]any{"a panic": failed, "Goexit": nil} {
			virtual(t, name+" releases after "+ending, func(t *testing.T, c *testCluster) {
				c.on("poll", always(success(object{"waitMs": 0})))
				recovered := make(chan any)
				go func() {
					defer func() { recovered <- recover() }()
					t.Error("it returned", run(t.Context(), c.Client, func() {
						if want == nil {
							runtime.Goexit()
						}
						panic(want)
					}))
				}()
				same(t, "panic", <-recovered, want)
				same(t, "releases", len(c.sent("release")), 1)
				same(t, "recorded as a panic", c.sent("release")[0].body["error"] == "panic", name != "WithLease")
			})
		}
	}
	virtual(t, "the release follows the work, also after a canceled context", func(t *testing.T, c *testCluster) {
		same(t, "error", c.WithLease(within(t, time.Second), "n", LeaseOptions{}, func(_ context.Context, lease *Lease) error {
			advance(time.Minute)
			same(t, "releases", len(c.sent("release")), 0)
			must(t, lease.Ensure(t.Context(), time.Second))
			return failed
		}), failed)
		same(t, "release", c.sent("release")[0].body, object{"token": 7.0})
	})
	virtual(t, "a leader campaigns again after a loss", func(t *testing.T, c *testCluster) {
		c.on("renew", always(lostReply("revoked")))
		terms := 0
		same(t, "error", c.Lead(t.Context(), "n", LeadOptions{}, func(ctx context.Context, _ *Lease) error {
			if terms++; terms == 3 {
				return failed
			}
			<-ctx.Done()
			same(t, "reason", fails(t, context.Cause(ctx), ErrLost).Reason, "revoked")
			return ctx.Err()
		}), failed)
	})
	for cause, renewal := range map[string]reply{
		"no reply":             noReply,
		"a refused connection": cutReply,
		"no quorum":            noQuorum,
		"overload":             rejection(503, "OVERLOADED", nil),
		"a rejected key":       rejection(401, "UNAUTHENTICATED", nil),
		"slow replies":         success(object{"token": 7, "remainingMs": 10_000}).delayed(1500 * time.Millisecond),
	} {
		for _, onUse := range []bool{false, true} {
			virtual(t, "a leader that returns the error of Ensure campaigns again after "+cause, func(t *testing.T, c *testCluster) {
				c.on("renew", always(renewal))
				terms := 0
				same(t, "error", c.Lead(within(t, time.Hour), "n", LeadOptions{RenewOnUse: onUse}, func(ctx context.Context, lease *Lease) error {
					for terms++; terms < 3; advance(time.Second) {
						if err := lease.Ensure(ctx, 8*time.Second); err != nil {
							return errors.Join(errors.New("cannot do the step"), err)
						}
					}
					return failed
				}), failed)
			})
		}
	}
	virtual(t, "a leader campaigns again if its work's own call finds the cluster unavailable", func(t *testing.T, c *testCluster) {
		c.on("take", always(noQuorum))
		same(t, "error", errors.Is(c.Lead(within(t, time.Minute), "n", LeadOptions{}, func(ctx context.Context, _ *Lease) error {
			return errorOf(c.Admit(ctx, "q", Take{}))
		}), context.DeadlineExceeded), true)
		between(t, "campaigns", len(c.sent("acquire")), 2, 60)
	})
	virtual(t, "an abandoned acquire is canceled under its key", func(t *testing.T, c *testCluster) {
		c.on("acquire", always(rejection(409, "STILL_WAITING", nil).delayed(time.Second)))
		fails(t, errorOf(c.Acquire(within(t, 4500*time.Millisecond), "n", AcquireOptions{})), ErrHeld, context.DeadlineExceeded)
		same(t, "cancels", len(c.sent("cancel")), 1)
		for _, r := range c.sent("acquire") {
			same(t, "sequence", r.header["Leasehold-Sequence"], c.sent("cancel")[0].header["Leasehold-Sequence"])
		}
	})
	virtual(t, "a sequence continues only after its cancel", func(t *testing.T, c *testCluster) {
		c.on("acquire", inTurn(noReply, rejection(409, "LEASE_HELD", nil)))
		c.on("cancel", always(noReply))
		for range 3 {
			c.Acquire(within(t, 100*time.Millisecond), "n", AcquireOptions{NoWait: true})
		}
		sequenceOf := func(at int) string { return c.sent("acquire")[at].header.Get("Leasehold-Sequence") }
		same(t, "another ID", sequenceOf(0)[:26] != sequenceOf(1)[:26], true)
		same(t, "sequence", sequenceOf(2), sequenceOf(1)[:26]+":2:2")
	})
	virtual(t, "plain keys replace a sequence that a proxy removes", func(t *testing.T, c *testCluster) {
		c.on("acquire", inTurn(rejection(400, "INVALID_ARGUMENT", object{"header": "Idempotency-Key"}), success(object{"token": 7, "remainingMs": 10_000})))
		must(t, errorOf(c.Acquire(t.Context(), "n", AcquireOptions{})))
		header := c.sent("acquire")[1].header
		same(t, "headers", []int{len(header["Leasehold-Sequence"]), len(header["Idempotency-Key"])}, []int{0, 1})
	})
	virtual(t, "Close stops work and waiters, and releases", func(t *testing.T, c *testCluster) {
		leader := background(func() error { return c.Lead(t.Context(), "n", LeadOptions{}, untilLost) })
		advance(time.Second)
		c.on("acquire", always(noReply))
		waiter := background(func() error { return errorOf(c.Acquire(t.Context(), "n", AcquireOptions{})) })
		advance(time.Second)
		must(t, c.Close())
		fails(t, <-leader, ErrClosed)
		fails(t, <-waiter, ErrClosed)
		same(t, "releases and cancels", len(c.sent("release", "cancel")), 2)
	})
	virtual(t, "a lease has ended once Close has returned", func(t *testing.T, c *testCluster) {
		leases := make([]*Lease, 100)
		for at := range leases {
			leases[at], _ = c.Acquire(t.Context(), "n", AcquireOptions{})
		}
		must(t, c.Close())
		for _, lease := range leases {
			fails(t, lease.Renew(t.Context()), ErrClosed)
		}
	})
	virtual(t, "work whose grant has run out starts with a canceled context", func(t *testing.T, c *testCluster) {
		lease, err := c.acquire(t.Context(), claim{name: "n"})
		must(t, exported(err))
		c.suspended.Add(int64(time.Minute))
		c.run(t.Context(), lease, renewal{}, func(ctx context.Context, _ *Lease) error {
			fails(t, context.Cause(ctx), ErrLost)
			return nil
		})
	})
	virtual(t, "a leader queues again if an overloaded cluster refuses its claim", func(t *testing.T, c *testCluster) {
		offer := reply{status: 202, body: object{"token": 6, "claimWithinMs": 1000}}
		c.on("acquire", inTurn(offer, success(object{"token": 7, "remainingMs": 10_000})))
		c.on("renew", always(rejection(503, "OVERLOADED", nil)))
		must(t, c.Lead(t.Context(), "n", LeadOptions{}, func(_ context.Context, lease *Lease) error {
			same(t, "token", lease.Token(), 7)
			return nil
		}))
		same(t, "cancels", len(c.sent("cancel")), 1)
	})
	virtual(t, "a wait outlasts several rotations of its credential", func(t *testing.T, c *testCluster) {
		file, requests := filepath.Join(t.TempDir(), "credential"), 0
		rotate := func() { must(t, os.WriteFile(file, fmt.Appendf(nil, "%032d", requests), 0o600)) }
		rotate()
		c.settings.CredentialFile = file
		c.on("acquire", func(*received) reply {
			switch requests++; requests {
			case 1, 3:
				rotate()
				return rejection(401, "UNAUTHENTICATED", nil)
			case 2:
				return rejection(409, "STILL_WAITING", nil).delayed(time.Second)
			}
			return success(object{"token": 7, "remainingMs": 10_000})
		})
		must(t, errorOf(c.Acquire(t.Context(), "n", AcquireOptions{})))
	})
}

// oneLock scripts a lock with a queue.
func oneLock(c *testCluster) {
	held := make(chan struct{}, 1)
	c.on("acquire", func(r *received) reply {
		poll, _ := strconv.ParseInt(r.header.Get("Leasehold-Poll-Ms"), 10, 64)
		select {
		case held <- struct{}{}:
			return success(object{"token": 7, "remainingMs": 10_000})
		case <-time.After(fromMs(poll)):
		case <-r.ctx.Done():
		}
		return rejection(409, "STILL_WAITING", nil)
	})
	c.on("release", func(*received) reply {
		<-held
		return success(object{"released": true})
	})
}

func TestManyWaiters(t *testing.T) {
	const waiters = 5000
	// holdWhile holds the lock for 30 s, and checks that each renewal is sent when a third of the validity has passed.
	holdWhile := func(t *testing.T, c *testCluster, startWaiters func()) {
		oneLock(c)
		must(t, c.WithLease(t.Context(), "n", LeaseOptions{}, func(context.Context, *Lease) error {
			start := time.Now()
			startWaiters()
			advance(30 * time.Second)
			same(t, "renewals", len(c.sent("renew")), 10)
			for at, r := range c.sent("renew") {
				same(t, "time of a renewal", r.at.Sub(start), time.Duration(at+1)*(defaultValidity/3))
			}
			return nil
		}))
	}
	virtual(t, "for one lock", func(t *testing.T, c *testCluster) {
		var group sync.WaitGroup
		var inside, served atomic.Int64
		work := func(context.Context, *Lease) error {
			same(t, "holders", inside.Add(1), 1)
			time.Sleep(time.Millisecond)
			inside.Add(-1)
			served.Add(1)
			return nil
		}
		holdWhile(t, c, func() {
			for range waiters {
				group.Go(func() { same(t, "error", c.WithLease(t.Context(), "n", LeaseOptions{}, work), nil) })
			}
		})
		group.Wait()
		same(t, "served", served.Load(), waiters)
		between(t, "connections", c.mostInFlight, gateSize, gateSize+laneSizes[laneCleanup])
		same(t, "gates", len(c.gates.byName), 0)
	})
	virtual(t, "do not hide a revocation from a holder with a long TTL", func(t *testing.T, c *testCluster) {
		longGrant := success(object{"token": 7, "remainingMs": 600_000})
		c.on("acquire", inTurn(longGrant, rejection(409, "STILL_WAITING", nil).delayed(time.Second)))
		c.on("renew", inTurn(longGrant, lostReply("revoked")))
		start := time.Now()
		fails(t, c.WithLease(t.Context(), "n", LeaseOptions{TTL: 10 * time.Minute}, func(ctx context.Context, lease *Lease) error {
			for range 1000 {
				go c.Acquire(ctx, "n", AcquireOptions{})
			}
			return untilLost(ctx, lease)
		}), ErrLost)
		same(t, "time", time.Since(start), 2*earlyRenewal)
	})
	virtual(t, "for as many locks", func(t *testing.T, c *testCluster) {
		var group sync.WaitGroup
		ctx := within(t, 29*time.Second)
		holdWhile(t, c, func() {
			for n := range waiters {
				group.Go(func() {
					same(t, "held", errors.Is(errorOf(c.Acquire(ctx, fmt.Sprint(n), AcquireOptions{})), ErrHeld), true)
				})
			}
		})
		group.Wait()
		between(t, "connections", c.mostInFlight, 256, 384)
	})
}

func TestNestedLeases(t *testing.T) {
	nothing := func(context.Context, *Lease) error { return nil }
	for name, one := range map[string]struct {
		outer, inner LeaseOptions
		name         string
		want         error
	}{
		"the same lock":         {name: "n", want: ErrInvalid},
		"with a limit":          {name: "n", inner: LeaseOptions{Wait: time.Hour}, want: ErrInvalid},
		"a slot under a lock":   {name: "n", inner: LeaseOptions{Slots: 2}, want: ErrInvalid},
		"a lock under a slot":   {name: "n", outer: LeaseOptions{Slots: 2}, want: ErrInvalid},
		"a second slot":         {name: "n", outer: LeaseOptions{Slots: 2}, inner: LeaseOptions{Slots: 2}},
		"another lock":          {name: "other"},
		"NoWait, which is sent": {name: "n", inner: LeaseOptions{NoWait: true}},
	} {
		virtual(t, name, func(t *testing.T, c *testCluster) {
			err := c.WithLease(t.Context(), "n", one.outer, func(ctx context.Context, _ *Lease) error {
				return c.WithLease(ctx, one.name, one.inner, nothing)
			})
			same(t, "the error matches", errors.Is(err, one.want), true)
		})
	}
	virtual(t, "a leader, until it has stepped down", func(t *testing.T, c *testCluster) {
		must(t, c.Lead(t.Context(), "n", LeadOptions{}, func(ctx context.Context, lease *Lease) error {
			fails(t, errorOf(c.Acquire(ctx, "n", AcquireOptions{})), ErrInvalid)
			must(t, lease.Release())
			return c.WithLease(context.WithoutCancel(ctx), "n", LeaseOptions{}, nothing)
		}))
	})
}

func TestSlipsAreLogged(t *testing.T) {
	virtual(t, "a long wait without a limit", func(t *testing.T, c *testCluster) {
		c.on("acquire", always(rejection(409, "LEASE_HELD", nil)))
		fails(t, errorOf(c.Acquire(within(t, 2*time.Minute), "n", AcquireOptions{})), context.DeadlineExceeded)
		contains(t, c.log.String(), "still waiting for a lease")
	})
	virtual(t, "a loss that only Release returns", func(t *testing.T, c *testCluster) {
		lease, err := c.Acquire(t.Context(), "n", AcquireOptions{})
		must(t, err)
		advance(time.Minute)
		fails(t, lease.Release(), ErrLost)
		contains(t, c.log.String(), "neither Ensure nor Renew was called")
	})
	virtual(t, "work that ignores its context", func(t *testing.T, c *testCluster) {
		must(t, c.WithLease(within(t, time.Second), "n", LeaseOptions{}, func(context.Context, *Lease) error {
			advance(time.Minute)
			return nil
		}))
		contains(t, c.log.String(), "work whose context has ended")
	})
}
