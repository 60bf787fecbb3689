package inventory

import (
	"log/slog"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// fakeHost implements Host.
type fakeHost struct {
	key   identity.PrivateKey
	beats int
}

func (s *fakeHost) ID() fleet.NodeID             { return fleet.NodeIDOf(s.key.Public()) }
func (s *fakeHost) Fleet() fleet.ID              { return fleet.IDOf(s.key.Public()) }
func (s *fakeHost) Address() string              { return "192.0.2.7:7790" }
func (s *fakeHost) Version() string              { return "1.2.3" }
func (s *fakeHost) Key() identity.PrivateKey     { return s.key }
func (s *fakeHost) Now() time.Time               { return time.Now() }
func (s *fakeHost) FleetTime() (time.Time, bool) { return time.Time{}, false }
func (s *fakeHost) Log(string) *slog.Logger      { return slog.New(slog.DiscardHandler) }
func (s *fakeHost) Beat()                        { s.beats++ }
