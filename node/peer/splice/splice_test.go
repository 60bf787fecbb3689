package splice

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/transport"
)

// failedHandshake reaches an address that accepts connections but cannot prove its identity.
type failedHandshake struct{ Host }

func (failedHandshake) DialPlain(context.Context, string) (net.Conn, error) { return nil, nil }
func (failedHandshake) Dial(context.Context, transport.Proto, fleet.Role, fleet.NodeID, fleet.Role) (net.Conn, error) {
	return nil, net.ErrClosed
}

func TestAddressNeedsARecentProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for age, want := range map[time.Duration]error{verifiedTTL - 1: nil, verifiedTTL: net.ErrClosed} {
			s := New(failedHandshake{})
			s.MarkVerified("voter", "address")
			time.Sleep(age)
			if _, err := s.dialVoter(t.Context(), "voter"); !errors.Is(err, want) {
				t.Errorf("after %s: got %v, want %v", age, err, want)
			}
		}
	})
}
