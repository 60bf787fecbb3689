package transfer

import "fleet/node/protocol/filecopy"

// Rules is the name by which the Go library of release 0.4.0 exposed this type.
type Rules = filecopy.Rules
