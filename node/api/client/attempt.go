package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"fleet/node/fleet"
	"fleet/node/lib/clientaddr"
	"fleet/node/trust/ops"
)

type attemptKey struct{}

// AttemptedHosts is how the operator selected the hosts of an attempt. It is sent as the value of
// AttemptHeader, of which voters of release 0.6.0 only check that it is not empty.
type AttemptedHosts struct {
	Sets   []string            `json:"Sets,omitempty"` // node sets
	Labels []fleet.LabelFilter `json:"Labels,omitempty"`
}

// maxAttemptedHosts limits the encoded AttemptedHosts, in bytes.
const maxAttemptedHosts = 4 << 10

// encode drops the last node sets if they do not fit.
func (h AttemptedHosts) encode() string {
	for {
		text, _ := json.Marshal(h) // cannot fail: it has only strings
		if value := url.QueryEscape(string(text)); len(value) <= maxAttemptedHosts {
			return value
		}
		if len(h.Sets) <= 1 {
			return AttemptedHosts{}.encode()
		}
		h.Sets = h.Sets[:len(h.Sets)/2]
	}
}

// AttemptedHostsOf returns the hosts in the header of a request. They are empty if it has none.
func AttemptedHostsOf(header http.Header) (hosts AttemptedHosts) {
	value := header.Get(AttemptHeader)
	text, err := url.QueryUnescape(value)
	if err != nil || len(value) > maxAttemptedHosts || json.Unmarshal([]byte(text), &hosts) != nil {
		return AttemptedHosts{}
	}
	return hosts
}

// ReportAttempt reports an operation that the client did not send because the operator lacks
// permission. If the voter agrees, it records and returns a denial. Nothing is executed.
func (c *Client) ReportAttempt(ctx context.Context, req fleet.CheckAccessRequest) error {
	return c.ReportAttemptOn(ctx, req, AttemptedHosts{})
}

// ReportAttemptOn is ReportAttempt for an operation on hosts that the client has not looked up.
func (c *Client) ReportAttemptOn(ctx context.Context, req fleet.CheckAccessRequest, hosts AttemptedHosts) error {
	return c.Call(context.WithValue(ctx, attemptKey{}, hosts), ops.CheckAccess.Name, req, nil)
}

func (c *Client) setAuditHeaders(req *http.Request) {
	if c.opts.Command != "" {
		req.Header.Set(CommandHeader, c.opts.Command)
	}
	if address := clientaddr.From(req.Context()); address != "" {
		req.Header.Set(AddressHeader, address)
	}
	if hosts, isAttempt := req.Context().Value(attemptKey{}).(AttemptedHosts); isAttempt {
		req.Header.Set(AttemptHeader, hosts.encode())
	}
}
