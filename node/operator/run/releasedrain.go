package run

import "fleet/node/document"

// ReleaseDrain returns a command with which hosts forget that an association has left them drained.
func ReleaseDrain(association string) (*Command, error) {
	// The script never runs. An older host rejects the command, because it does not know the marker.
	c, err := BuiltIn("Fleet-RunShellScript", map[string][]string{"commands": {"true"}}, Options{Comment: "release from " + association})
	if err != nil {
		return nil, err
	}
	c.request.Parameters[document.ReleaseDrain] = []string{association}
	return c, nil
}
