package inventory

import "fleet/node/spec/inventoryspec"

// The Go library of release 0.4.0 exposed these types by these names.
type (
	Attribute = inventoryspec.Attribute
	Kind      = inventoryspec.Kind
	Type      = inventoryspec.Type
)

// Values of Kind.
const (
	Digits = inventoryspec.Digits
	Moment = inventoryspec.Moment
	Text   = inventoryspec.Text
)
