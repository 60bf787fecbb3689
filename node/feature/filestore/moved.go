package filestore

import "fleet/node/spec/fileset"

// The Go library of release 0.4.0 exposed these types by these names.
type (
	Entry    = fileset.Entry
	File     = fileset.File
	Manifest = fileset.Manifest
)
