//go:build !failpoints || !unix

package agentcmd

import "fleet/node/lib/failpoint"

// failpoints returns nil: release builds have no failpoints.
func failpoints() failpoint.Hook { return nil }

// direct returns 0, which selects the default threshold at which the leader uses relays.
func direct() int { return 0 }
