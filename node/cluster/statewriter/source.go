package statewriter

import (
	"context"

	"fleet/node/lib/clientaddr"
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

// addSource puts the client's addresses into a signed entry or a login.
func addSource(ctx context.Context, body entry.Body) {
	switch e := body.(type) {
	case *entry.Login: // it has its Source already
		e.Claimed = clientaddr.From(ctx)
	case interface{ Signed() *entry.Authority }:
		authority := e.Signed()
		authority.Source = sourceOf(ctx)
		authority.Claimed = clientaddr.From(ctx)
	}
}
