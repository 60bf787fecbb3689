// Package secretapi serves the values of secrets, and the key that encrypts them.
package secretapi

import (
	"fleet/node/api/apicall"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter apicall.StateReader
	OpenSecret  func(name string, sealed []byte) ([]byte, error)
	InputKey    func(*state.Store, *fleet.Command) ([]byte, error)
}
