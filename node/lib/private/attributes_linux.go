package private

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// CopyAttributes copies extended attributes, including the ACL and the SELinux label, except
// those that are valid only for the old content.
func CopyAttributes(from, to *os.File) error {
	const maxAttribute = 64 << 10 // the kernel's limit
	buffer := make([]byte, maxAttribute)
	n, err := unix.Flistxattr(int(from.Fd()), buffer)
	if errors.Is(err, unix.ENOTSUP) {
		return nil
	} else if err != nil {
		return fmt.Errorf("list extended attributes: %w", err)
	}
	names := string(buffer[:n]) // a copy, so the buffer can be reused for the values

	_ = unix.Fremovexattr(int(to.Fd()), aclAttribute) // drop any ACL inherited from the directory
	for name := range strings.SplitSeq(names, "\x00") {
		switch name {
		case "": // the list ends with a separator
			continue
		case "security.capability", "security.ima", "security.evm": // privileges and checksums of the old content
			continue
		}

		err := copyAttribute(from, to, name, buffer)
		if err != nil && !errors.Is(err, unix.ENOTSUP) { // a mount option can make the SELinux label read-only
			return fmt.Errorf("copy the extended attribute %q: %w", name, err)
		}
	}
	return nil
}

func copyAttribute(from, to *os.File, name string, buffer []byte) error {
	n, err := unix.Fgetxattr(int(from.Fd()), name, buffer)
	if err != nil {
		return err
	}

	value := buffer[:n]
	if name == aclAttribute {
		closeACL(value)
	}
	return unix.Fsetxattr(int(to.Fd()), name, value, 0)
}

const aclAttribute = "system.posix_acl_access"

// closeACL clears the permissions of an ACL's mask and "other" entries. The old ACL may allow
// more than the new file mode, so this keeps other users out until chmod sets both entries
// again.
func closeACL(acl []byte) {
	const (
		header    = 4
		entrySize = 8 // a 16-bit tag, 16-bit permissions and a 32-bit ID, in little-endian order
		tagMask   = 0x10
		tagOther  = 0x20

		permissionsAt = 2 // within an entry; tags and permissions both fit in their first byte
	)
	for i := header; i+entrySize <= len(acl); i += entrySize {
		if tag := acl[i]; tag == tagMask || tag == tagOther {
			acl[i+permissionsAt] = 0
		}
	}
}
