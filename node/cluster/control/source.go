package control

import (
	"context"

	"fleet/raftfsm/entry"
)

type sourceKey struct{}

// WithSource attaches the address of an operator's client to a request, for the audit trail.
func WithSource(ctx context.Context, address string) context.Context {
	return context.WithValue(ctx, sourceKey{}, address[:min(len(address), entry.MaxSource)])
}

func sourceOf(ctx context.Context) string {
	address, _ := ctx.Value(sourceKey{}).(string)
	return address
}

// addSource puts the client's address into a signed entry, once all voters can read it.
func (c *Control) addSource(ctx context.Context, body entry.Body) {
	if e, ok := body.(interface{ Signed() *entry.Authority }); ok && c.cfg.FSM.Store().Features() >= entry.AuditLevel {
		e.Signed().Source = sourceOf(ctx)
	}
}
