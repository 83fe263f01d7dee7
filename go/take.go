package leasehold

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json/jsontext"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	costMax        = 1_000_000_000
	knownQuotasMax = 10_000
)

// Take is a request for tokens. Its zero value takes one token from a shared quota.
type Take struct {
	// Key selects the bucket of a per-key quota, such as a customer's ID. It has at most 255 bytes of UTF-8.
	Key string
	// Cost is the number of tokens. The default is 1.
	Cost int
	// Plan is one of the quota's plans. A plan that the cluster has assigned to the key overrides it.
	Plan string
}

// Decision is the cluster's answer to a [Take].
type Decision struct {
	// Admitted is true if the caller may go ahead.
	Admitted bool
	// RetryAfter is how long a denied caller should wait.
	RetryAfter time.Duration
	// Reason is "paused" or "blocked" if that is why the take was denied.
	Reason string
	// Remaining is the number of tokens that are left, and Limit the most that can be taken at once.
	Remaining, Limit int
	// Unchecked is true if a member without a quorum has admitted the take, because the quota fails open.
	Unchecked bool
}

type takeBody struct {
	Key        string `json:"key,omitzero"`
	Cost       int    `json:"cost"`
	Plan       string `json:"plan,omitzero"`
	WaitMs     int64  `json:"waitMs,omitzero"`
	Peek       bool   `json:"peek,omitzero"`
	Unresolved string `json:"unresolved,omitzero"`
}

// balance is the part of an admission or a denial that describes the quota.
type balance struct {
	Remaining       int          `json:"remaining"`
	Limit           int          `json:"limit"`
	WhenUnavailable string       `json:"whenUnavailable"`
	Limits          []limitState `json:"limits"`
}

type limitState struct {
	Kind  string `json:"kind"`
	Limit int    `json:"limit"`
}

// allowanceBelow returns an allowance that has fewer tokens in a whole window, or nil.
func (b *balance) allowanceBelow(tokens int) *limitState {
	for _, l := range b.Limits {
		if l.Kind == "allowance" && l.Limit < tokens {
			return &l
		}
	}
	return nil
}

type takeAnswer struct {
	Admitted  bool           `json:"admitted"`
	How       string         `json:"how"`
	TakenAtMs int64          `json:"takenAtMs"`
	Receipt   jsontext.Value `json:"receipt"`
	balance
}

func (a *takeAnswer) isFromMember() bool { return a.Admitted }

// taking is one take, and what became of it.
type taking struct {
	quota string
	Take
	// unresolved is "key" or "plan" if the middleware could not determine that.
	unresolved string
	// wait is how long it may wait for tokens, from since.
	wait  time.Duration
	since time.Time
	// timeout replaces the client's, unless it is 0.
	timeout   time.Duration
	failsFast bool

	// id is the idempotency key, and sentAt the time from which a cancel counts the take's age.
	id     string
	sentAt time.Time
	answer takeAnswer
	// headers are those of the admission or the denial.
	headers limitHeaders
}

type limitHeaders struct {
	RateLimit  string `json:"ratelimit"`
	Policy     string `json:"ratelimit-policy"`
	RetryAfter string `json:"retry-after"`
}

func (t *taking) check(ctx context.Context) *Error {
	err := cmp.Or(checkContext(ctx), checkName("the quota's name", t.quota), checkKey("Key", t.Key),
		checkRange("Cost", t.Cost, costMax), checkText("Plan", t.Plan))
	t.Cost = cmp.Or(t.Cost, 1)
	return err
}

// Admit takes tokens if the quota has them, without waiting. A denial is a Decision, and costs nothing. An error means
// that there is no decision, and that no allowance stays charged.
func (c *Client) Admit(ctx context.Context, quota string, take Take) (Decision, error) {
	t := &taking{quota: quota, Take: take}
	if err := t.check(ctx); err != nil {
		return Decision{}, err
	}
	switch err := c.take(ctx, t); {
	case err == nil:
		a := t.answer
		return Decision{Admitted: true, Remaining: a.Remaining, Limit: a.Limit, Unchecked: a.How == "unavailable"}, nil
	case err.Code == "QUOTA_EXCEEDED":
		return Decision{RetryAfter: err.RetryAfter, Reason: err.Reason, Remaining: err.problem.Remaining, Limit: err.problem.Limit}, nil
	default:
		return Decision{}, err
	}
}

// Wait takes tokens, and waits for them until ctx ends, also in an outage. It returns [ErrExceeded] as soon as it is
// certain that they would come after the deadline of ctx, or never. After an error, no allowance stays charged.
func (c *Client) Wait(ctx context.Context, quota string, take Take) error {
	t := &taking{quota: quota, Take: take, since: time.Now()}
	if err := t.check(ctx); err != nil {
		return err
	}
	// The margin lets a response at the end of the wait arrive before the deadline.
	t.wait = max(timeLeft(ctx)-min(timeLeft(ctx)/10, 50*time.Millisecond), 0)
	ctx, cancel := until(ctx, c.open)
	defer cancel()
	for {
		err := c.take(ctx, t)
		left := t.wait - time.Since(t.since)
		if err == nil || err.Code != "QUOTA_EXCEEDED" || left <= max(requestWaitMax, err.RetryAfter) || err.problem.allowanceBelow(t.Cost) != nil {
			return exported(err)
		}
		if !sleep(ctx, max(err.RetryAfter, backoffBase)) {
			return endedError(ctx, nil)
		}
	}
}

// take returns a denial as an error. Invariant: after any other error, it cancels whatever may have been charged.
func (c *Client) take(ctx context.Context, t *taking) *Error {
	defer c.delayClose()()
	t.id = rand.Text()
	path, body := route("quotas", t.quota, "/take"), takeBody{Key: t.Key, Cost: t.Cost, Plan: t.Plan, Unresolved: t.unresolved}
	peek := body
	peek.Peek = true
	k := &call{
		method: http.MethodPost, path: path, header: http.Header{"Idempotency-Key": {t.id}}, body: fixed(body),
		into: &t.answer, timeout: cmp.Or(t.timeout, c.settings.Timeout), failsFast: t.failsFast,
		probe: &call{method: http.MethodPost, path: path, body: fixed(peek), into: &takeAnswer{}},
	}
	if t.wait > 0 {
		waitLeft := func() time.Duration { return max(t.wait-time.Since(t.since), 0) }
		defer c.gates.enter(ctx, t.quota+" "+t.Key, waitLeft())()
		k.lane, k.isPersistent, k.timeout = laneWait, true, k.timeout+waitLeft()
		k.header.Set("Leasehold-Caller", c.caller)
		k.body = func() any {
			body.WaitMs = min(waitLeft(), requestWaitMax).Milliseconds()
			k.header.Set("Leasehold-Waited-Ms", strconv.FormatInt(min(time.Since(t.since), requestWaitMax).Milliseconds(), 10))
			return body
		}
	} else {
		k.batchable = &batchable{operation: "take", name: t.quota, isQuick: c.quotas.get(t.quota).hasOnlyRates}
	}
	err := c.send(ctx, k)
	t.sentAt = cmp.Or(k.doubtSince, k.sentAt)
	switch {
	case err == nil:
		t.headers = k.limits
		c.quotas.saw(t.quota, &t.answer.balance, t.answer.How == "unavailable")
	case err.Code == "QUOTA_EXCEEDED":
		t.headers, err.MaybeExecuted = k.limits, false
		c.quotas.saw(t.quota, &err.problem.balance, false)
	case err.MaybeExecuted:
		c.correct(correction{taking: t})
	}
	return err
}

// knownQuotas remembers what responses have shown about quotas, which cannot be asked once it matters.
type knownQuotas struct {
	mu     sync.Mutex
	byName map[string]knownQuota
}

type knownQuota struct {
	failsOpen bool
	// hasOnlyRates is true if takes have been decided, and none has had an allowance.
	hasOnlyRates, hasAllowances bool
}

func (q *knownQuotas) get(name string) knownQuota {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.byName[name]
}

func (q *knownQuotas) saw(name string, b *balance, isUnchecked bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	known, isKnown := q.byName[name]
	if q.byName == nil || !isKnown && len(q.byName) >= knownQuotasMax {
		q.byName = map[string]knownQuota{}
	}
	known.failsOpen = b.WhenUnavailable == "allow"
	if !isUnchecked {
		known.hasAllowances = known.hasAllowances || slices.ContainsFunc(b.Limits, func(l limitState) bool { return l.Kind == "allowance" })
		known.hasOnlyRates = !known.hasAllowances
	}
	q.byName[name] = known
}
