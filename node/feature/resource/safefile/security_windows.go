package safefile

// This file reads and sets the owner and access control list (ACL) of a file. Windows keeps both in
// a security descriptor, whose text form is called SDDL. For example, "O:SYD:P(A;;FA;;;SY)" has the
// owner SYSTEM (O:SY), and a protected ACL (D:P) with one entry, which gives SYSTEM full access.

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"

	"golang.org/x/sys/windows"
)

const ownerAndACL = windows.OWNER_SECURITY_INFORMATION | windows.DACL_SECURITY_INFORMATION

// Fragments of SDDL.
const (
	sddlLocalSystem      = "SY"
	sddlProtectedACL     = "D:P"  // the ACL inherits nothing from the directory
	sddlAutoInheritedACL = "D:AI" // the ACL follows changes to that of the directory
)

// ReadSDDL returns a file's owner, group and ACL.
func ReadSDDL(f *os.File) (string, error) {
	sd, err := windows.GetSecurityInfo(handle(f), windows.SE_FILE_OBJECT, ownerAndACL|windows.GROUP_SECURITY_INFORMATION)
	if err != nil {
		return "", fmt.Errorf("read the ACL: %w", err)
	}
	if sd == nil || sd.String() == "" {
		return "", errors.New("cannot read the ACL")
	}
	return sd.String(), nil
}

// SecurityAfter returns the descriptor that an entry must have after a change, or "" to inherit
// one. loose reports that the entry is to be private and is not.
func (e *Entry) SecurityAfter(private bool, kind Kind) (sddl string, loose bool, err error) {
	if e.File != nil {
		sddl, err = ReadSDDL(e.File)
		if err != nil {
			return "", false, err
		}
	}
	if !private {
		return sddl, false, nil
	}

	user, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return "", false, err
	}
	agent := user.User.Sid.String()
	if user.User.Sid.IsWellKnown(windows.WinLocalSystemSid) {
		agent = sddlLocalSystem
	}
	sddl, wasPrivate := privateSDDL(sddl, agent, kind == KindDirectory)
	return sddl, !wasPrivate, nil
}

// checkPrivate fails on a file system that ignores ACLs, such as FAT.
func checkPrivate(f *os.File) error {
	const private = true
	entry := &Entry{File: f}
	_, loose, err := entry.SecurityAfter(private, KindFile)
	if err != nil {
		return err
	}
	if loose {
		return errors.New("the file system cannot keep a file private")
	}
	return nil
}

// create creates a file or directory with a descriptor; "" inherits one.
func (e *Entry) create(name string, o opening, sddl string) (f *os.File, err error) {
	o.disposition = windows.FILE_CREATE
	if sddl == "" {
		return e.open(name, o)
	}

	if o.security, err = windows.SecurityDescriptorFromString(sddl); err != nil {
		return nil, fmt.Errorf("copy the ACL: %w", err)
	}
	o.access |= windows.WRITE_DAC
	err = withAnyOwner(func() (err error) {
		f, err = e.open(name, o)
		return err
	})
	if err != nil {
		return nil, err
	}
	if strings.Contains(sddl, sddlProtectedACL) { // nothing was inherited, so the ACL is already exact
		return f, nil
	}

	// Creating a file can merge the directory's entries into an unprotected ACL, so set it again.
	autoInherit := strings.Contains(sddl, sddlAutoInheritedACL)
	if err := setExactACL(f, o.security, autoInherit); err != nil {
		return nil, errors.Join(fmt.Errorf("copy the ACL: %w", err), deleteOnClose(f), f.Close())
	}
	return f, nil
}

// setExactACL gives f the ACL of sd. It avoids SetSecurityInfo, which can merge in the directory's
// entries. autoInherit keeps automatic inheritance enabled.
func setExactACL(f *os.File, sd *windows.SECURITY_DESCRIPTOR, autoInherit bool) error {
	var controlErr error
	if autoInherit {
		controlErr = sd.SetControl(windows.SE_DACL_AUTO_INHERIT_REQ, windows.SE_DACL_AUTO_INHERIT_REQ)
	}
	setErr := windows.SetKernelObjectSecurity(handle(f), windows.DACL_SECURITY_INFORMATION, sd)
	return errors.Join(controlErr, setErr)
}

// Restrict sets a protected descriptor. The contents of a directory inherit it.
func (e *Entry) Restrict(sddl string) error {
	if err := e.reopen(windows.WRITE_DAC | windows.WRITE_OWNER); err != nil {
		return err
	}
	if e.Kind == KindFile && e.info.NumberOfLinks > 1 {
		return errors.New("it has several hard links, so its ACL is also that of another path")
	}

	sd, err := windows.SecurityDescriptorFromString(sddl)
	if err != nil {
		return err
	}
	owner, _, ownerErr := sd.Owner()
	acl, _, aclErr := sd.DACL()
	if err := errors.Join(ownerErr, aclErr); err != nil {
		return err
	}

	return withAnyOwner(func() error {
		const parts = ownerAndACL | windows.PROTECTED_DACL_SECURITY_INFORMATION
		return windows.SetSecurityInfo(handle(e.File), windows.SE_FILE_OBJECT, parts, owner, nil, acl, nil)
	})
}

// withAnyOwner enables SeRestorePrivilege, if the agent holds it, for one call on one thread.
// Making another account the owner of a file requires it.
func withAnyOwner(do func() error) error {
	runtime.LockOSThread()
	defer func() {
		if windows.RevertToSelf() == nil { // on failure, stay locked so that Go never reuses the privileged thread
			runtime.UnlockOSThread()
		}
	}()

	// Give this thread its own copy of the process's token, so that no other thread gains the privilege.
	if err := windows.ImpersonateSelf(windows.SecurityImpersonation); err != nil {
		return err
	}
	var token windows.Token
	if err := windows.OpenThreadToken(windows.CurrentThread(), windows.TOKEN_ADJUST_PRIVILEGES, false, &token); err != nil {
		return err
	}
	defer token.Close()

	p := windows.Tokenprivileges{
		PrivilegeCount: 1,
		Privileges:     [1]windows.LUIDAndAttributes{{Attributes: windows.SE_PRIVILEGE_ENABLED}},
	}
	if err := windows.LookupPrivilegeValue(nil, windows.StringToUTF16Ptr("SeRestorePrivilege"), &p.Privileges[0].Luid); err != nil {
		return err
	}
	if err := windows.AdjustTokenPrivileges(token, false, &p, 0, nil, nil); err != nil {
		return err
	}
	return do()
}
