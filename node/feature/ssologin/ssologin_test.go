package ssologin

import (
	"context"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

type isolatedVoter struct{ Host }

func (isolatedVoter) Stamp() time.Time { return time.Unix(0, 0) }
func (isolatedVoter) Read(context.Context) (*state.Store, error) {
	return nil, fleet.Errorf(fleet.NoQuorum, "isolated")
}

func TestSigningNeedsAFreshStampAndAQuorum(t *testing.T) {
	s := &Service{Host: isolatedVoter{}}
	for skew, want := range map[time.Duration]fleet.Kind{-61 * time.Second: fleet.Expired, 61 * time.Second: fleet.Expired, time.Minute: fleet.NoQuorum} {
		if _, err := s.signLogin(t.Context(), &rpc.LoginRequest{Stamp: int64(skew)}); fleet.KindOf(err) != want {
			t.Errorf("skew %s: got %v, want kind %s", skew, err, want)
		}
	}
}
