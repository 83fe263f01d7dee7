package leasehold

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	correctionsMax = 10_000
	// Cancels for quotas with only rates matter only if an allowance was just added, so they leave room for the others.
	rateCorrectionsMax = 1_000
	cancelBatchMax     = 250
	cancelBytesMax     = 60_000 // A member accepts a body of 64 KiB, and the ages grow with each attempt.
	lostListedMax      = 5
)

// BillingLostError is returned by [Client.Close] if the cluster has not confirmed the cancel of some takes. Their
// callers were not served, but their allowances may stay charged.
type BillingLostError struct {
	// Lost has the takes whose cancel is unconfirmed.
	Lost []LostTake
}

// LostTake is a take that may stay charged.
type LostTake struct {
	// Quota is the name of its quota.
	Quota string
	// Take has its key, cost and plan.
	Take
}

func (e *BillingLostError) Error() string {
	var listed []string
	for _, t := range e.Lost[:min(len(e.Lost), lostListedMax)] {
		listed = append(listed, fmt.Sprintf("a cancel of %d tokens of %s for the key %q", t.Cost, t.Quota, t.Key))
	}
	if more := len(e.Lost) - len(listed); more > 0 {
		listed = append(listed, fmt.Sprintf("and %d more", more))
	}
	return "leasehold: tokens may stay billed, because Close got no reply to " + strings.Join(listed, ", ") + " (BILLING_LOST)"
}

// correction cancels a take. With keepsRates, it refunds only the allowances of one that was admitted.
type correction struct {
	*taking
	keepsRates bool
}

// corrections are sent in order by one goroutine, and stay in the queue until they are answered.
type corrections struct {
	mu       sync.Mutex
	queue    []correction
	isClosed bool
}

func (q *corrections) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.isClosed = true
}

type cancelItem struct {
	Quota string `json:"quota"`
	Key   string `json:"key"`
	Cost  int    `json:"cost"`
	Plan  string `json:"plan,omitzero"`
}

type canceledTake struct {
	IdempotencyKey string       `json:"idempotencyKey"`
	AgeMs          int64        `json:"ageMs"`
	Items          []cancelItem `json:"items"`
}

type settleBody struct {
	Receipt   jsontext.Value `json:"receipt"`
	Actual    int            `json:"actual"`
	KeepRates bool           `json:"keepRates"`
}

// correctionAnswer is the answer to a cancel, or to a settle.
type correctionAnswer struct {
	Results []struct {
		Outcome string `json:"outcome"`
		Detail  string `json:"detail"`
	} `json:"results"`
	Key string `json:"key"`
}

func (a *correctionAnswer) isFromMember() bool { return len(a.Results) > 0 || a.Key != "" }

func (c *Client) canBeBilled(one correction) bool { return !c.quotas.get(one.quota).hasOnlyRates }

func (c *Client) correct(one correction) {
	if one.Key == "" { // A shared quota has no allowances.
		return
	}
	c.corrections.mu.Lock()
	if c.corrections.isClosed {
		c.corrections.mu.Unlock()
		c.correctAfterClose(one)
		return
	}
	queued := len(c.corrections.queue)
	fits := queued < rateCorrectionsMax || queued < correctionsMax && c.canBeBilled(one)
	if fits {
		c.corrections.queue = append(c.corrections.queue, one)
	}
	c.corrections.mu.Unlock()
	if queued == 0 {
		c.spawn(c.sendCorrections)
	} else if !fits {
		c.warnOfCharge(one, errorf("LIMIT_REACHED", "too many cancels are waiting"))
	}
}

// correctAfterClose serves a request that was between two limits at Close. It blocks, so that no goroutine or connection
// outlasts the request.
func (c *Client) correctAfterClose(one correction) {
	if !c.canBeBilled(one) {
		return
	}
	late, err := New(c.settings.Config)
	if err != nil {
		c.warnOfCharge(one, err)
		return
	}
	late.correct(one)
	late.Close() // It logs a failure.
}

func (c *Client) sendCorrections() {
	for batch := c.nextCorrections(0); len(batch) > 0; batch = c.nextCorrections(len(batch)) {
		var answer correctionAnswer
		k := correctionCall(batch)
		k.into, k.method, k.lane, k.isPersistent, k.timeout = &answer, http.MethodPost, laneCleanup, true, cleanupTimeout
		err := c.send(context.Background(), k)
		if err != nil && err.Code == "CLOSED" {
			return // Close reports the queue.
		}
		for at, one := range batch {
			if err != nil {
				c.warnOfCharge(one, err)
			} else if at < len(answer.Results) && answer.Results[at].Outcome != "refunded" && answer.Results[at].Outcome != "notCharged" {
				c.warnOfCharge(one, fmt.Errorf("the outcome of its cancel is %s %s", answer.Results[at].Outcome, answer.Results[at].Detail))
			}
		}
	}
}

// nextCorrections removes those that are done, and returns one refund, or many cancels.
func (c *Client) nextCorrections(done int) []correction {
	c.corrections.mu.Lock()
	defer c.corrections.mu.Unlock()
	queue := slices.Delete(c.corrections.queue, 0, done)
	c.corrections.queue = queue
	batch := queue[:min(len(queue), cancelBatchMax)]
	bytes := 0
	for at, one := range batch {
		encoded, _ := json.Marshal(one.asCanceled())
		if bytes += len(encoded) + 1; one.keepsRates || bytes > cancelBytesMax {
			return slices.Clone(batch[:max(at, 1)])
		}
	}
	return slices.Clone(batch)
}

func (t *taking) asCanceled() canceledTake {
	return canceledTake{t.id, toMs(time.Since(t.sentAt)), []cancelItem{{t.quota, t.Key, t.Cost, t.Plan}}}
}

func correctionCall(batch []correction) *call {
	if first := batch[0]; first.keepsRates {
		return &call{path: route("quotas", first.quota, "/settle"), body: fixed(settleBody{Receipt: first.answer.Receipt, KeepRates: true})}
	}
	return &call{path: "/v1/quotas/cancel", body: func() any {
		takes := make([]canceledTake, len(batch))
		for at, t := range batch {
			takes[at] = t.asCanceled()
		}
		return map[string]any{"takes": takes}
	}}
}

func (c *Client) warnOfCharge(one correction, err error) {
	if c.canBeBilled(one) {
		c.warn("a take that was not used may stay charged", one.quota, err)
	}
}

func (c *Client) owesCorrections() bool {
	c.corrections.mu.Lock()
	defer c.corrections.mu.Unlock()
	return slices.ContainsFunc(c.corrections.queue, c.canBeBilled)
}

func (c *Client) lostCorrections() error {
	c.corrections.mu.Lock()
	defer c.corrections.mu.Unlock()
	var lost []LostTake
	for _, one := range c.corrections.queue {
		if c.canBeBilled(one) {
			lost = append(lost, LostTake{one.quota, one.Take})
		}
	}
	if lost == nil {
		return nil
	}
	return &BillingLostError{lost}
}
