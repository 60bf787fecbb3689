package run

import (
	"fleet/node/document"
	"fleet/node/fleet"
)

// ReleaseDrain returns a command with which hosts forget that an association has left them drained.
func ReleaseDrain(association string) (*Command, error) {
	// The script never runs.
	c, err := BuiltIn("Fleet-RunShellScript", map[string][]string{"commands": {"true"}}, Options{Comment: "release from " + association})
	if err != nil {
		return nil, err
	}
	c.request.Parameters[document.ReleaseDrain] = []string{association}
	fleet.RequireCapability(c.request.Parameters, fleet.CanReleaseDrain)
	return c, nil
}
