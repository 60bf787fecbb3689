package inventory

import (
	"log/slog"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// fakeHost implements Host.
type standIn struct {
	key   identity.PrivateKey
	beats int
}

func (s *standIn) ID() fleet.NodeID             { return fleet.NodeIDOf(s.key.Public()) }
func (s *standIn) Fleet() fleet.ID              { return fleet.IDOf(s.key.Public()) }
func (s *standIn) Address() string              { return "192.0.2.7:7790" }
func (s *standIn) Version() string              { return "1.2.3" }
func (s *standIn) Key() identity.PrivateKey     { return s.key }
func (s *standIn) Now() time.Time               { return time.Now() }
func (s *standIn) FleetTime() (time.Time, bool) { return time.Time{}, false }
func (s *standIn) Log(string) *slog.Logger      { return slog.New(slog.DiscardHandler) }
func (s *standIn) Beat()                        { s.beats++ }
