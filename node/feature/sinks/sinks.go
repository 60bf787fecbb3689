// Package sinks sends events to systems outside the fleet. Each call is one attempt;
// node/feature/notifier decides what to send, and when to try again.
package sinks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/outbound"
)

// Config describes a sink.
type Config struct {
	// Notification has the values of its secrets in place of the references.
	fleet.Notification

	Name  string // the notification's name
	Fleet string // the fleet's name

	// Confined forbids connections to this host and to link-local addresses. It is set for owners
	// whose roles give them no access to voters.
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

// Message is what one attempt delivers: one event for a webhook, otherwise about MaxBatch at most.
type Message struct {
	Events []fleet.Event // never empty

	// Counts of the events that a digest covers but does not list.
	Omitted, OmittedFailures int

	// Only limits a mail to these recipients, unless it is empty.
	Only []string

	// Refused lists the rejected recipients. Send sets it if only some were accepted.
	Refused Refusals
}

// A Refusal is a recipient whom a mail server did not accept.
type Refusal struct {
	Recipient string
	Reason    string // names the recipient, and contains no secret
	Temporary bool   // a later attempt can succeed, as after greylisting
}

// Refusals are those of one message.
type Refusals []Refusal

// Split separates the refusals that are worth another attempt from the others.
func (all Refusals) Split() (temporary, permanent Refusals) {
	for _, r := range all {
		if r.Temporary {
			temporary = append(temporary, r)
		} else {
			permanent = append(permanent, r)
		}
	}
	return temporary, permanent
}

// Recipients returns the addresses, for Message.Only.
func (all Refusals) Recipients() (addresses []string) {
	for _, r := range all {
		addresses = append(addresses, r.Recipient)
	}
	return addresses
}

// Err returns the reasons as one error, or nil if there are none.
func (all Refusals) Err() error {
	if len(all) == 0 {
		return nil
	}

	var reasons []string
	for _, r := range all {
		reasons = append(reasons, r.Reason)
	}
	return errors.New(strings.Join(reasons, "; "))
}

// MaxBatch is the largest number of events in a message.
const MaxBatch = 1000

// Error tells the caller how to react to a failure. Any other error is worth another attempt.
type Error struct {
	Err        error
	Rejected   bool          // the sink works, but will never accept this message
	Unreadable bool          // the content of an upload could not be read; the sink is not at fault
	RetryAfter time.Duration // the sink asked for a pause
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// sendTime bounds one attempt.
const sendTime = time.Minute

// New returns the sink of a notification. It opens no connection.
func New(cfg Config) (Sink, error) {
	var sink Sink
	var err error
	switch {
	case cfg.S3 != nil:
		return newS3(cfg)
	case cfg.Webhook != nil:
		sink, err = newWebhook(cfg)
	case cfg.Slack != nil:
		sink, err = newSlack(cfg)
	case cfg.Teams != nil:
		sink, err = newTeams(cfg)
	case cfg.Mail != nil:
		sink, err = newMail(cfg)
	case cfg.Syslog != nil:
		sink, err = newSyslog(cfg)
	default:
		err = errors.New("the notification has no sink that this release supports")
	}
	if err != nil {
		return nil, err
	}
	return &guarded{Sink: sink, secrets: newRedactor(cfg)}, nil
}

func (c Config) route() outbound.Route {
	return outbound.Route{CA: c.CA, ClientCert: c.ClientCert, ClientKey: c.ClientKey, Proxy: c.Proxy, Confined: c.Confined}
}

// parseServer splits SCHEME://HOST[:PORT]. The keys of ports are the valid schemes.
func parseServer(server string, ports map[string]string) (scheme, host, address string, err error) {
	u, err := url.Parse(strings.TrimSpace(server))
	hasServer := err == nil && ports[u.Scheme] != "" && u.Hostname() != ""
	hasExtras := err == nil && (u.User != nil || len(u.Path) > 1 || u.RawQuery != "")
	if !hasServer || hasExtras {
		return "", "", "", fmt.Errorf("the server must look like SCHEME://HOST:PORT, where SCHEME is one of %s",
			strings.Join(slices.Sorted(maps.Keys(ports)), ", "))
	}

	port := cmp.Or(u.Port(), ports[u.Scheme])
	return u.Scheme, u.Hostname(), net.JoinHostPort(u.Hostname(), port), nil
}
