package leasehold

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"strings"
)

// rejectionBody is the problem document with which the middleware rejects a request. It is the same in every client.
type rejectionBody struct {
	Type         string         `json:"type"`
	Title        string         `json:"title"`
	Status       int            `json:"status"`
	Detail       string         `json:"detail"`
	Code         string         `json:"code"`
	Retryable    bool           `json:"retryable"`
	RetryAfterMs int64          `json:"retryAfterMs,omitzero"`
	Reason       string         `json:"reason,omitzero"`
	Limits       jsontext.Value `json:"limits,omitzero"`
	Exhausted    []string       `json:"exhausted,omitzero"`
	Cost         int            `json:"cost,omitzero"`
	Limit        int            `json:"limit,omitzero"`
}

func (r rejectionBody) send(w http.ResponseWriter) {
	r.Type, r.Title = "about:blank", cmp.Or(r.Title, http.StatusText(r.Status))
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(r.Status)
	json.MarshalWrite(w, r)
}

// respond adds the headers, and returns true, or else rejects the request.
func (l *limit) respond(w http.ResponseWriter, t *taking, err *Error) bool {
	switch {
	case err == nil:
		addHeaders(w, t)
		return true
	case err.Code == "QUOTA_EXCEEDED":
		addHeaders(w, t)
		denialOf(t, &err.problem).send(w)
	case err.problem.CostMax > 0:
		most := err.problem.CostMax
		detail := fmt.Sprintf("a cost of %d can never be admitted: %s admits %d at once", t.Cost, l.quota, most)
		rejectionBody{Title: "Quota exceeded", Status: 429, Code: "QUOTA_EXCEEDED", Detail: detail, Cost: t.Cost, Limit: most}.send(w)
	case err.Code == "UNBILLABLE" && t.unresolved == "key":
		rejectionBody{Title: "Invalid argument", Status: 400, Code: "INVALID_ARGUMENT", Detail: "missing rate-limit key for " + l.quota}.send(w)
	case l.fallbackFor(err) == Allow:
		l.client.warn("requests pass unchecked", l.quota, err)
		return true
	default:
		l.rejectUndecided(w, err)
	}
	return false
}

// addHeaders leaves out the balance of a shared quota, which is not the caller's own.
func addHeaders(w http.ResponseWriter, t *taking) {
	retryAfter := t.headers.RetryAfter
	if retryAfter != "" {
		w.Header().Set("Retry-After", retryAfter)
	}
	if t.Key != "" && t.headers.RateLimit != "" {
		w.Header().Add("Ratelimit", t.headers.RateLimit)
		w.Header().Add("Ratelimit-Policy", t.headers.Policy)
	} else if retryAfter != "" {
		w.Header().Add("Ratelimit", fmt.Sprintf("%q;r=0;t=%s", t.quota, retryAfter))
	}
}

func denialOf(t *taking, p *problem) rejectionBody {
	var r rejectionBody
	json.Unmarshal(p.raw, &r)
	r.Detail, r.Limit = strings.TrimSuffix(r.Detail, "; nothing was taken"), 0
	if r.Reason == "blocked" {
		r.Detail = "this key of " + t.quota + " is blocked"
	}
	if allowance := p.allowanceBelow(t.Cost); allowance != nil {
		r.Retryable, r.Cost, r.Limit = false, t.Cost, allowance.Limit
	}
	return r
}

// rejectUndecided gives the details of the failure only to the log, because anyone can read the response.
func (l *limit) rejectUndecided(w http.ResponseWriter, err *Error) {
	r := rejectionBody{Status: 503, Code: err.Code, Detail: "cannot check the rate limit " + l.quota}
	warning := "the rate limit rejects requests for " + err.Code // A new cause gets its own warning.
	switch {
	case err.isOutage():
		r.Code, r.Title, r.Detail = "NO_QUORUM", "Rate limiter unavailable", r.Detail+" right now"
		warning = "requests get 503 in an outage"
	case err.Code == "QUOTA_NOT_FOUND":
		r.Title, r.Detail = "No such quota", r.Detail+": the quota does not exist"
	case err.Code == "UNBILLABLE":
		r.Code, r.Detail = "INTERNAL", r.Detail+": the lookup of the request's plan failed"
	}
	// The caller of the first has gone, and the plan of the second has had its warning.
	if err.Code != "ABORTED" && err.Code != "UNBILLABLE" {
		l.client.warn(warning, l.quota, err)
	}
	if l.fallbackFor(err) == Fail {
		r.Status = 500
	} else {
		r.Retryable, r.RetryAfterMs = true, 1000
		w.Header().Set("Retry-After", "1")
	}
	r.send(w)
}
