// Package bind only keeps names that programs written for release 0.4.0 use.
package bind

import "fleet/node/spec/commandbuild"

// Store is the name by which the Go library of release 0.4.0 exposed this type.
type Store = commandbuild.Store
