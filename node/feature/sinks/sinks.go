// Package sinks sends events to systems outside the fleet. Each call is one attempt;
// node/feature/notifier decides what to send, and when to try again.
package sinks

import (
	"context"
	"errors"
	"time"

	"fleet/node/fleet"
)

// Config describes a sink.
type Config struct {
	// Notification has the values of its secrets in place of the references.
	fleet.Notification

	Name  string // of the notification
	Fleet string // its name

	// Confined forbids connections to this host and its link. It is set for owners whose
	// roles give them no access to voters.
	Confined bool
}

// A Sink is used by one goroutine at a time.
type Sink interface {
	// Send delivers a message. The sink has accepted it only if the error is nil. Errors
	// contain no secret.
	Send(ctx context.Context, m *Message) error

	// Close ends idle connections.
	Close()
}

// Message is what one attempt delivers: one event for a webhook, otherwise up to MaxBatch.
type Message struct {
	Events []fleet.Event // never empty

	// A digest for people stands for more events than it lists. These count the others.
	Omitted, OmittedFailures int
}

// MaxBatch is the largest number of events in a message.
const MaxBatch = 1000

// Error tells the caller how to react to a failure. Any other error is worth another attempt.
type Error struct {
	Err        error
	Rejected   bool          // the sink works, but will never accept this message
	RetryAfter time.Duration // the sink asked for a pause
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// New returns the sink of a notification. It opens no connection.
func New(cfg Config) (Sink, error) {
	if cfg.S3 != nil {
		return newS3(cfg)
	}
	return nil, errors.New("not implemented")
}
