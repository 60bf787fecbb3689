package pkgshare

import "fleet/node/spec/fileset"

// File is the name by which the Go library of release 0.4.0 exposed this type.
type File = fileset.File
