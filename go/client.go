// Package leasehold is the Go client of Leasehold, a coordination service. It has fenced locks, leader election,
// schedules, rate limits and shuffle shards.
//
// Start with [New], which returns a [Client].
package leasehold

import (
	"context"
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// closeWait is how long Close and a release wait for the cluster, unless a bill depends on it.
	closeWait = 2 * time.Second
	// billingWait outlasts a restart of the cluster, and fits into the 30 s that Kubernetes gives a pod.
	billingWait  = 25 * time.Second
	warnInterval = time.Minute
	warningsMax  = 1000
)

// Client talks to one cluster. It is safe for concurrent use, and one client serves a whole program. Its goroutines
// exclude each other from a lease, as if they were separate processes.
//
// Concurrent takes share HTTP requests, as do releases. A proxy that lists routes should allow POST /v1/batch, or each
// of them needs its own request.
type Client struct {
	settings    *settings
	secrets     *secrets
	clock       *leaseClock
	members     *members
	lanes       [laneCount]chan struct{}
	gates       gates
	sequences   sequences
	quotas      knownQuotas
	corrections corrections
	// caller identifies this client among those that take turns at a shared quota.
	caller string

	// open ends when Close is called, and alive once it has waited for releases and cancels.
	open, alive       context.Context
	endOpen, endAlive context.CancelFunc
	close             func() error
	// busy counts the calls, works and cleanups for which Close waits briefly.
	busy atomic.Int64
	// leases counts those that are valid.
	leases atomic.Int64
	// tasks has the goroutines, requests and connections, which all end with alive.
	tasks sync.WaitGroup

	mu       sync.Mutex
	pools    map[string]*Pool
	warnedAt map[string]time.Time
}

// New returns a client. It reads the files in config, but does not connect, so it works during an outage.
func New(config Config) (*Client, error) {
	s, err := resolve(config)
	if err != nil {
		return nil, err
	}
	c := &Client{settings: s, caller: rand.Text(), pools: map[string]*Pool{}, warnedAt: map[string]time.Time{}}
	if c.secrets, err = loadSecrets(s, func(message string, err error) { c.warn(message, "", err) }); err != nil {
		return nil, err
	}
	c.open, c.endOpen = context.WithCancel(context.Background())
	c.alive, c.endAlive = context.WithCancel(context.Background())
	c.clock = &leaseClock{drift: s.Drift, start: time.Now(), uptime: uptime}
	c.members = newMembers(s.urls, c.newTransport)
	for at, size := range laneSizes {
		c.lanes[at] = make(chan struct{}, size)
	}
	c.close = sync.OnceValue(c.shutDown)
	return c, nil
}

// Close ends all calls with [ErrClosed], and cancels the context of running work. It waits up to 2 s for that work to
// return and release its lease. A lease from [Client.Acquire] may still be in use, so it is left to expire.
//
// It waits up to 25 s for the cancels of abandoned takes, and then logs and returns a [*BillingLostError].
// Afterward, the client has no goroutines or connections.
//
// To shut down gracefully, first end the context of your calls, and wait for them to return.
func (c *Client) Close() error { return c.close() }

func (c *Client) shutDown() error {
	start := time.Now()
	waitWhile := func(limit time.Duration, isPending func() bool) {
		for isPending() && time.Since(start) < limit {
			time.Sleep(5 * time.Millisecond)
		}
	}
	c.endOpen()
	waitWhile(closeWait, func() bool { return c.busy.Load() > 0 })
	waitWhile(billingWait, c.owesCorrections)
	c.corrections.close()
	c.mu.Lock()
	c.endAlive()
	c.mu.Unlock()
	c.tasks.Wait()
	err := c.lostCorrections()
	if err != nil { // A deferred call drops the error.
		c.log("closed with unconfirmed refunds", "", err)
	}
	return err
}

// addTask returns false once the client has closed. Otherwise tasks.Done must follow.
func (c *Client) addTask() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.alive.Err() != nil {
		return false
	}
	c.tasks.Add(1)
	return true
}

// spawn starts a goroutine, which must end with alive. Once the client has closed, it calls task itself.
func (c *Client) spawn(task func()) {
	if !c.addTask() {
		task()
		return
	}
	go func() {
		defer c.tasks.Done()
		task()
	}()
}

// delayClose makes Close wait briefly for the returned function to be called.
func (c *Client) delayClose() func() {
	c.busy.Add(1)
	return func() { c.busy.Add(-1) }
}

// until returns a context that also ends with life, which is open or alive.
func until(ctx, life context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	if life.Err() != nil {
		cancel(errClosing)
	}
	stop := context.AfterFunc(life, func() { cancel(errClosing) })
	return ctx, func() { stop(); cancel(nil) }
}

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	if duration > 0 {
		select {
		case <-ctx.Done():
		case <-time.After(duration):
		}
	}
	return ctx.Err() == nil
}

// warn logs a message about one lease, quota or pool at most once a minute.
func (c *Client) warn(message, name string, err error) {
	c.mu.Lock()
	last, isKnown := c.warnedAt[message+name]
	isDue := !isKnown || time.Since(last) >= warnInterval
	if isDue {
		if len(c.warnedAt) >= warningsMax {
			clear(c.warnedAt)
		}
		c.warnedAt[message+name] = time.Now()
	}
	c.mu.Unlock()
	if isDue {
		c.log(message, name, err)
	}
}

func (c *Client) log(message, name string, err error) {
	var attributes []any
	if name != "" {
		attributes = append(attributes, "name", name)
	}
	if err != nil {
		attributes = append(attributes, "error", err)
	}
	c.settings.Logger.Warn("leasehold: "+message, attributes...)
}
