package upgrade

import "fleet/node/protocol/upgradeorder"

// The Go library of release 0.4.0 exposed these types by these names.
type (
	Order   = upgradeorder.Order
	Program = upgradeorder.Program
)
