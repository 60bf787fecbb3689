package reverse

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/transport"
)

type host struct {
	Host
	err   error
	tried []transport.Proto
}

func (h *host) Dial(_ context.Context, p transport.Proto, _ fleet.Role, _ fleet.NodeID, _ fleet.Role) (net.Conn, error) {
	h.tried = append(h.tried, p)
	return nil, h.err
}

func TestFallbackOnlyForOlderVoters(t *testing.T) {
	for failure, want := range map[error][]transport.Proto{transport.ErrOtherProtocol: {transport.Duplex, transport.Reverse}, net.ErrClosed: {transport.Duplex}} {
		h := &host{err: failure}
		if err := New(h).dialAndServe(t.Context(), "voter", nil); !errors.Is(err, failure) || !slices.Equal(h.tried, want) {
			t.Errorf("%v: tried %v, %v; want %v", failure, h.tried, err, want)
		}
	}
}
