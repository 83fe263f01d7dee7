package leasehold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// RouteOptions are the options of [Pool.Route].
type RouteOptions struct {
	// Layer is as in [ShardOptions].
	Layer string
	// Size is as in [ShardOptions].
	Size int
	// Attempts is the most workers to try. Use 1 for a call that must not be repeated. By default, it tries them all.
	Attempts int
	// AttemptTimeout limits each call. Without it, a call to a worker that hangs is never retried.
	AttemptTimeout time.Duration
	// RetryIf reports whether another worker might succeed after this error. If not, Route returns the error itself.
	RetryIf func(error) bool
}

// Route calls a random worker of the tenant's shard, and after an error another. It prefers those that are up, and never
// uses one twice, or one that is cordoned or outside the shard. If all fail, it returns [ErrNoWorker] with their errors.
//
// call must return an error if the worker has failed, also with a status such as 503. With AttemptTimeout, its context
// ends when it returns, so it must read the whole response.
func (p *Pool) Route(ctx context.Context, tenant string, options RouteOptions, call func(ctx context.Context, worker Worker) error) error {
	o := options
	err := cmp.Or(checkPresent("call", call != nil), checkRange("Attempts", o.Attempts, 1000),
		checkDuration("AttemptTimeout", o.AttemptTimeout, time.Millisecond, forever))
	if err != nil {
		return err
	}
	var tried []string
	var failures []error
	for o.Attempts == 0 || len(tried) < o.Attempts {
		shard, err := p.shard(ctx, tenant, ShardOptions{o.Layer, o.Size})
		if err != nil && failures == nil {
			return err
		}
		worker, ok := choose(shard.Workers, tried)
		if !ok || ctx.Err() != nil {
			break
		}
		failure := callWithin(ctx, o.AttemptTimeout, worker, call)
		if failure == nil || o.RetryIf != nil && !o.RetryIf(failure) {
			return failure
		}
		tried, failures = append(tried, worker.ID), append(failures, fmt.Errorf("%s: %w", worker.ID, failure))
	}
	switch {
	case ctx.Err() != nil:
		err = endedError(ctx, nil)
	case failures == nil:
		err = errorf("SHARD_UNAVAILABLE", "cannot route %q in %s: its shard is empty or cordoned", tenant, p.name)
	default:
		err = errorf("SHARD_UNAVAILABLE", "cannot route %q in %s", tenant, p.name).with(errors.Join(failures...))
	}
	err.MaybeExecuted = failures != nil
	return err
}

// choose relies on the order of a shard's workers.
func choose(workers []Worker, tried []string) (Worker, bool) {
	workers = slices.DeleteFunc(workers, func(w Worker) bool { return w.State == "cordoned" || slices.Contains(tried, w.ID) })
	if len(workers) == 0 {
		return Worker{}, false
	}
	best := workers[0].State
	workers = slices.DeleteFunc(workers, func(w Worker) bool { return w.State != best })
	return workers[rand.N(len(workers))], true
}

func callWithin(ctx context.Context, timeout time.Duration, worker Worker, call func(context.Context, Worker) error) error {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	return call(ctx, worker)
}
