package leasehold

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// These are the kinds of failure, for [errors.Is]. If a call's context ends, its error is [context.Canceled] or
// [context.DeadlineExceeded]. After a deadline it is also ErrHeld or ErrUnavailable, if that is why the time ran out.
var (
	// ErrHeld means that the lease was still held at the end of the wait.
	ErrHeld = errors.New("leasehold: the lease is held")
	// ErrLost means that the lease or the worker's ID was lost, so another process may have it.
	ErrLost = errors.New("leasehold: the lease is lost")
	// ErrUnavailable means that the cluster gave no result in time.
	ErrUnavailable = errors.New("leasehold: the cluster is unavailable")
	// ErrExceeded means that [Client.Wait] cannot get its tokens before the deadline.
	ErrExceeded = errors.New("leasehold: the quota is exceeded")
	// ErrNoWorker means that no worker of the shard has succeeded.
	ErrNoWorker = errors.New("leasehold: no worker of the shard is available")
	// ErrNotFound means that the lease, quota or pool does not exist.
	ErrNotFound = errors.New("leasehold: not found")
	// ErrForbidden means that the credential is rejected, or lacks a permission.
	ErrForbidden = errors.New("leasehold: the credential is rejected, or lacks a permission")
	// ErrInvalid means that an argument is wrong.
	ErrInvalid = errors.New("leasehold: invalid argument")
	// ErrClosed means that the client is closed.
	ErrClosed = errors.New("leasehold: the client is closed")
)

var kinds = map[string]error{
	"LEASE_HELD":        ErrHeld,
	"LEASE_LOST":        ErrLost,
	"UNREACHABLE":       ErrUnavailable,
	"NO_QUORUM":         ErrUnavailable,
	"SHUTTING_DOWN":     ErrUnavailable,
	"OUTCOME_UNKNOWN":   ErrUnavailable,
	"OVERLOADED":        ErrUnavailable,
	"LIMIT_REACHED":     ErrUnavailable,
	"UPGRADE_PENDING":   ErrUnavailable,
	"QUOTA_EXCEEDED":    ErrExceeded,
	"SHARD_UNAVAILABLE": ErrNoWorker,
	"LEASE_NOT_FOUND":   ErrNotFound,
	"QUOTA_NOT_FOUND":   ErrNotFound,
	"POOL_NOT_FOUND":    ErrNotFound,
	"UNAUTHENTICATED":   ErrForbidden,
	"FORBIDDEN":         ErrForbidden,
	"INVALID_ARGUMENT":  ErrInvalid,
	"TOO_LARGE":         ErrInvalid,
	"CLOSED":            ErrClosed,
}

// Error has the details of a failure. Get it from a returned error with [errors.AsType].
type Error struct {
	// Code is stable, and listed in the manual's reference of errors.
	Code string
	// Reason is the case of the code, if it has several. For a loss it is "expired" or "revoked", for example.
	Reason string
	// Detail is for people.
	Detail string
	// Holder is a current holder of a lease that is held, if it is known.
	Holder string
	// RetryAfter is how long to wait before another call, if it is known.
	RetryAfter time.Duration
	// MaybeExecuted is true if an attempt had no reply, and may have taken effect.
	MaybeExecuted bool

	cause error
	// problem is the member's response, if there is one.
	problem problem
}

func (e *Error) Error() string { return "leasehold: " + e.Detail + " (" + e.Code + ")" }

// Is reports whether target is the error's kind, such as [ErrHeld].
func (e *Error) Is(target error) bool { return kinds[e.Code] == target }

// Unwrap returns the error of the context that ended the call, or those of the workers that failed.
func (e *Error) Unwrap() error { return e.cause }

// isOutage reports whether no member could decide, as opposed to one that refused.
func (e *Error) isOutage() bool {
	switch e.Code {
	case "UNREACHABLE", "NO_QUORUM", "SHUTTING_DOWN", "OUTCOME_UNKNOWN":
		return true
	}
	return false
}

// with returns a copy that wraps cause.
func (e *Error) with(cause error) *Error {
	wrapped := *e
	wrapped.Detail += ": " + cause.Error()
	wrapped.cause = cause
	return &wrapped
}

// problem is the part of a member's error document that the client reads.
type problem struct {
	Code         string `json:"code"`
	Status       int    `json:"status"`
	Detail       string `json:"detail"`
	Reason       string `json:"reason"`
	Retryable    bool   `json:"retryable"`
	RetryAfterMs int64  `json:"retryAfterMs"`
	Holder       string `json:"holder"`
	Header       string `json:"header"`
	Field        []any  `json:"field"`
	CostMax      int    `json:"costMax"`
	balance
	raw []byte
}

func (p problem) asError() *Error {
	return &Error{Code: p.Code, Reason: p.Reason, Detail: p.Detail, Holder: p.Holder, RetryAfter: fromMs(p.RetryAfterMs), problem: p}
}

func errorf(code, format string, values ...any) *Error {
	return &Error{Code: code, Detail: fmt.Sprintf(format, values...)}
}

func invalid(format string, values ...any) *Error {
	return errorf("INVALID_ARGUMENT", format, values...)
}

func closedError() *Error { return errorf("CLOSED", "the client is closed") }

// The causes with which the client ends the context of a call.
var (
	errTimeout = errors.New("timeout")
	errClosing = errors.New("closing")
)

// endedError explains why a call has stopped with ctx. obstacle is what had held it up, or nil.
func endedError(ctx context.Context, obstacle *Error) *Error {
	switch cause := context.Cause(ctx); {
	case cause == errClosing:
		return closedError()
	case cause == errTimeout && obstacle != nil:
		return obstacle
	case cause == errTimeout:
		return errorf("UNREACHABLE", "no member responded in time")
	case ctx.Err() == context.DeadlineExceeded && obstacle != nil:
		return obstacle.with(ctx.Err())
	}
	return errorf("ABORTED", "the call was abandoned").with(ctx.Err())
}

// exported converts an internal error for a caller, to whom a nil *Error would not be a nil error.
func exported(err *Error) error {
	if err == nil {
		return nil
	}
	return err
}
