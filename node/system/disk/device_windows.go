package disk

import "io/fs"

// Device identifies the file system of a file. On Windows, it does not tell them apart.
func Device(fs.FileInfo) uint64 { return 0 }
