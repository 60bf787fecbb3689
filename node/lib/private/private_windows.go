package private

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"

	"fleet/node/lib/sleep"
)

// Access masks for reading a file and for modifying a directory. Both include changing the ACL
// or owner.
const (
	reading = windows.FILE_READ_DATA | windows.GENERIC_READ | windows.GENERIC_ALL | windows.MAXIMUM_ALLOWED |
		windows.WRITE_DAC | windows.WRITE_OWNER
	changing = windows.FILE_WRITE_DATA | windows.FILE_APPEND_DATA | fileDeleteChild | windows.GENERIC_WRITE | windows.GENERIC_ALL |
		windows.MAXIMUM_ALLOWED | windows.WRITE_DAC | windows.WRITE_OWNER | windows.DELETE

	fileDeleteChild = 0x40
)

// Exposed returns the reason that other users can read the file, or "" if they cannot.
func Exposed(f *os.File) (why string, err error) {
	sd, err := windows.GetSecurityInfo(windows.Handle(f.Fd()), windows.SE_FILE_OBJECT,
		windows.OWNER_SECURITY_INFORMATION|windows.DACL_SECURITY_INFORMATION)
	if err != nil {
		return "", fmt.Errorf("access list of %s: %w", f.Name(), err)
	}
	return untrustedAccess(sd, reading)
}

// RepairCommand returns the command that makes a file or directory private.
func RepairCommand(path string) string {
	rights := "F"
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		rights = "(OI)(CI)F"
	}

	// The SIDs are those of SYSTEM and Administrators.
	return fmt.Sprintf(`icacls "%[1]s" /inheritance:r /grant:r "*S-1-5-18:%[2]s" "*S-1-5-32-544:%[2]s"`, path, rights)
}

// Restrict makes a file or directory private, including files created in it later. It is not
// an error if the file system has no ACLs.
func Restrict(path string) error {
	user, err := ownSID()
	if err != nil {
		return err
	}

	inherit := ""
	if info, err := os.Lstat(path); err != nil {
		return err
	} else if info.IsDir() {
		inherit = "OICI" // files and subdirectories inherit the entries
	}
	sd, err := descriptor(path, inherit)
	if err != nil {
		return err
	}
	dacl, _, err := sd.DACL()
	if err != nil {
		return fmt.Errorf("access list: %w", err)
	}

	err = windows.SetNamedSecurityInfo(path, windows.SE_FILE_OBJECT,
		windows.DACL_SECURITY_INFORMATION|windows.PROTECTED_DACL_SECURITY_INFORMATION, nil, nil, dacl, nil)
	if err == nil && inherit != "" && !needsUserEntry(path) {
		err = giveToAdministrators(path, user)
	}
	switch {
	case errors.Is(err, windows.ERROR_NOT_SUPPORTED), errors.Is(err, windows.ERROR_INVALID_FUNCTION):
		return nil // Exposed reports each such file
	case err != nil:
		return fmt.Errorf("access list of %s: %w", path, err)
	}
	return nil
}

// descriptor returns the security descriptor that makes path private. inherit has its entries' SDDL flags.
func descriptor(path, inherit string) (*windows.SECURITY_DESCRIPTOR, error) {
	user, err := ownSID()
	if err != nil {
		return nil, err
	}

	// The list inherits nothing (P), and allows (A) full access (FA) to SYSTEM (SY) and Administrators (BA).
	list := fmt.Sprintf("D:P(A;%[1]s;FA;;;SY)(A;%[1]s;FA;;;BA)", inherit)
	if needsUserEntry(path) {
		list += fmt.Sprintf("(A;%s;FA;;;%s)", inherit, user)
	}
	sd, err := windows.SecurityDescriptorFromString(list)
	if err != nil {
		return nil, fmt.Errorf("access list: %w", err)
	}
	return sd, nil
}

// giveToAdministrators transfers a directory from user to Administrators, because the service
// rejects user-owned directories. Any other owner is left for InsecureDir to report.
func giveToAdministrators(path string, user *windows.SID) error {
	sd, err := windows.GetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, windows.OWNER_SECURITY_INFORMATION)
	if err != nil {
		return err
	}
	owner, _, err := sd.Owner()
	if err != nil {
		return err
	}
	if owner == nil || !owner.Equals(user) {
		return nil
	}

	group, err := windows.CreateWellKnownSid(windows.WinBuiltinAdministratorsSid)
	if err != nil {
		return err
	}
	return windows.SetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, windows.OWNER_SECURITY_INFORMATION, group, nil, nil, nil)
}

// needsUserEntry reports whether the current user needs their own ACL entry for a path. An
// administrator gets none outside their profile: the service runs as SYSTEM, and would reject
// keys that the installing account can read.
func needsUserEntry(path string) bool {
	if !windows.GetCurrentProcessToken().IsElevated() {
		return true
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return false
	}
	return slices.ContainsFunc([]string{"USERPROFILE", "APPDATA"}, func(folder string) bool {
		inside, err := filepath.Rel(os.Getenv(folder), path)
		return err == nil && filepath.IsLocal(inside)
	})
}

// InsecureDir returns the reason that another user could modify a directory, or "" if none
// can. Any user can create a directory in %ProgramData% before fleet does, and would own it.
func InsecureDir(path string) (why string, err error) {
	sd, err := windows.GetNamedSecurityInfo(path, windows.SE_FILE_OBJECT,
		windows.OWNER_SECURITY_INFORMATION|windows.DACL_SECURITY_INFORMATION)
	if err != nil {
		return "", fmt.Errorf("access list of %s: %w", path, err)
	}
	owner, _, err := sd.Owner()
	if err != nil {
		return "", fmt.Errorf("owner of %s: %w", path, err)
	}
	if ok, err := trusted(owner); err != nil || !ok {
		return "it belongs to " + accountName(owner), err
	}
	return untrustedAccess(sd, changing)
}

// untrustedAccess describes the first ACL entry that grants any of rights to an untrusted
// account, or returns "".
func untrustedAccess(sd *windows.SECURITY_DESCRIPTOR, rights windows.ACCESS_MASK) (why string, err error) {
	dacl, _, err := sd.DACL()
	nullList := err == nil && dacl == nil
	if nullList || errors.Is(err, windows.ERROR_OBJECT_NOT_FOUND) {
		return "it has no access list, so everyone has full access", nil
	}
	if err != nil {
		return "", fmt.Errorf("access list: %w", err)
	}

	for i := range uint32(dacl.AceCount) {
		var ace *windows.ACCESS_ALLOWED_ACE
		if err := windows.GetAce(dacl, i, &ace); err != nil {
			return "", fmt.Errorf("access list: %w", err)
		}

		denies := ace.Header.AceType == windows.ACCESS_DENIED_ACE_TYPE
		onlyForChildren := ace.Header.AceFlags&windows.INHERIT_ONLY_ACE != 0
		switch {
		case denies, onlyForChildren, ace.Mask&rights == 0:
			continue
		case ace.Header.AceType != windows.ACCESS_ALLOWED_ACE_TYPE:
			return "its access list has entries of an unsupported type", nil
		}
		sid := (*windows.SID)(unsafe.Pointer(&ace.SidStart))
		if ok, err := trusted(sid); err != nil || !ok {
			return "its access list grants access to " + accountName(sid), err
		}
	}
	return "", nil
}

// trusted reports whether sid is the current user or an account that could take over any file anyway.
func trusted(sid *windows.SID) (bool, error) {
	user, err := ownSID()
	if err != nil {
		return false, err
	}
	// OWNER RIGHTS applies only to the owner, who can change the ACL anyway.
	return sid.Equals(user) || sid.IsWellKnown(windows.WinLocalSystemSid) ||
		sid.IsWellKnown(windows.WinBuiltinAdministratorsSid) || sid.IsWellKnown(windows.WinCreatorOwnerRightsSid), nil
}

func ownSID() (*windows.SID, error) {
	user, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return nil, fmt.Errorf("user of this process: %w", err)
	}
	return user.User.Sid, nil
}

// accountName returns an account's display name, or its SID if the lookup fails.
func accountName(sid *windows.SID) string {
	account, domain, _, err := sid.LookupAccount("")
	if err != nil {
		return sid.String()
	}
	if domain == "" {
		return account
	}
	return domain + `\` + account
}

// rename retries for a second, because it fails while a reader or a virus scanner has
// either file open.
func rename(from, to string) error {
	for try := 0; ; try++ {
		err := os.Rename(from, to)
		inUse := errors.Is(err, windows.ERROR_ACCESS_DENIED) || errors.Is(err, windows.ERROR_SHARING_VIOLATION)
		if try == 20 || !inUse {
			return err
		}
		sleep.For(context.Background(), 50*time.Millisecond)
	}
}

// RestrictOpen does nothing on Windows, where a handle that is open for writing cannot change the ACL.
func RestrictOpen(*os.File) error { return nil }
