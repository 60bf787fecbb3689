//go:build !failpoints || !unix

package hostcmd

import "fleet/node/lib/failpoint"

// failpoints listens to nothing: this is the program that users run.
func failpoints() failpoint.Hook { return nil }

// direct leaves it to the node when a leader uses relays.
func direct() int { return 0 }
