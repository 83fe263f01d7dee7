package leasehold

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

// LeaseInfo describes a lease at the time of a read. It can be outdated by then, so it proves no ownership.
type LeaseInfo struct {
	// Holders has up to 1,000 grants, oldest first, and at least one.
	Holders []Holder
	// Waiters is the number of callers in the lease's queue.
	Waiters int
}

// Holder is one grant of a lease.
type Holder struct {
	// Name is the holder's name, as in [Config.Holder].
	Name string
	// Token is its fencing token.
	Token int64
	// Slot is its slot, from 0.
	Slot int
	// Meta is the text that it was acquired with.
	Meta string
	// State is "held", "offered" to a waiter that has yet to claim it, or "delayed" by its LockDelay.
	State string
	// Remaining is the time until that state ends, as of the read.
	Remaining time.Duration
}

type leaseAnswer struct {
	Waiters int `json:"waiters"`
	Holders []struct {
		Holder      string `json:"holder"`
		Token       int64  `json:"token"`
		Slot        int    `json:"slot"`
		Meta        string `json:"meta"`
		State       string `json:"state"`
		RemainingMs int64  `json:"remainingMs"`
	} `json:"holders"`
}

func (a *leaseAnswer) isFromMember() bool { return len(a.Holders) > 0 }

// Get reads who holds a lease, such as the current leader. If nobody does, it returns [ErrNotFound].
func (c *Client) Get(ctx context.Context, name string) (LeaseInfo, error) {
	if err := cmp.Or(checkContext(ctx), checkName("the lease's name", name)); err != nil {
		return LeaseInfo{}, err
	}
	var found leaseAnswer
	k := &call{method: http.MethodGet, path: route("leases", name, ""), into: &found, timeout: c.settings.Timeout}
	if err := c.send(ctx, k); err != nil {
		return LeaseInfo{}, err
	}
	info := LeaseInfo{Waiters: found.Waiters}
	for _, h := range found.Holders {
		info.Holders = append(info.Holders, Holder{h.Holder, h.Token, h.Slot, h.Meta, h.State, fromMs(h.RemainingMs)})
	}
	return info, nil
}
