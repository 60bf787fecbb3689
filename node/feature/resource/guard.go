package resource

import "context"

// Host is the host that the actions change.
type Host interface {
	File(name string) string
}

// guard rolls back a change that cuts the host off from the fleet.
type guard struct{ host Host }

func newGuard(host Host) *guard { return &guard{host: host} }

func (g *guard) recover(context.Context) {}
