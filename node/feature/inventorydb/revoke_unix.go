//go:build unix

package inventorydb

import "golang.org/x/sys/unix"

// revoke makes a mapping inaccessible until restore is called.
func revoke(memory []byte) (restore func()) {
	_ = unix.Mprotect(memory, unix.PROT_NONE) // if it fails, only the interrupt applies
	return func() {}                          // closing the instance only unmaps it
}
