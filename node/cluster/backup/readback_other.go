//go:build !linux

package backup

import "os"

// dropCache does nothing, because only Linux can drop the cache of one file.
func dropCache(*os.File) {}
