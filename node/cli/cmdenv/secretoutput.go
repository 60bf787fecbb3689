package cmdenv

import (
	"os"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// MakeOutputPrivate must be called before a command prints a secret. Under the usual umask, "> FILE"
// creates a file that every user can read.
func (e *Env) MakeOutputPrivate() error {
	out := e.Out
	if results, ok := out.(*Results); ok {
		out = results.W
	}
	file, ok := out.(*os.File)
	if !ok {
		return nil
	}

	if err := private.RestrictOpen(file); err != nil {
		return fleet.Errorf(fleet.Other, "the output is a secret, and its file cannot be made private: %w", err).
			WithHint("redirect it to a new file of your own, or to a pipe")
	}
	return nil
}
