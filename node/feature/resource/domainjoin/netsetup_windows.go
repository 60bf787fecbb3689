package domainjoin

import (
	"cmp"
	"errors"
	"unsafe"

	"golang.org/x/sys/windows"
)

func systemNetSetup() NetSetup { return netAPI{} }

// netAPI implements NetSetup with the functions of netapi32.dll.
type netAPI struct{}

var netapi32 = windows.NewLazySystemDLL("netapi32.dll")

// localComputer is the NULL server name, with which a function of netapi32.dll acts on this host.
const localComputer = 0

// callNetAPI calls a function that returns its error code.
//
//go:uintptrescapes
func callNetAPI(name string, args ...uintptr) error {
	proc := netapi32.NewProc(name)
	if err := proc.Find(); err != nil {
		return err
	}
	code, _, _ := proc.Call(args...)
	return netStatus(uint32(code))
}

func netStatus(code uint32) error {
	if code == 0 {
		return nil
	}
	return windows.Errno(code)
}

// Membership returns the host's domain, or "" if it has none, and whether it is a domain controller.
func (netAPI) Membership() (domain string, controller bool, err error) {
	var flatName *uint16
	var status uint32
	if err := windows.NetGetJoinInformation(nil, &flatName, &status); err != nil {
		return "", false, err
	}
	defer windows.NetApiBufferFree((*byte)(unsafe.Pointer(flatName)))

	switch status {
	case windows.NetSetupUnjoined, windows.NetSetupWorkgroupName:
		return "", false, nil
	case windows.NetSetupUnknownStatus:
		return "", false, errors.New("the join status is unknown")
	}

	// flatName is the NetBIOS name, such as CORP. The DNS name, if there is one, needs a second call.
	const (
		infoBasic            = 1 // DsRolePrimaryDomainInfoBasic
		roleBackupController = 4 // the only higher role is that of the primary controller
	)
	var info *struct { // the start of DSROLE_PRIMARY_DOMAIN_INFO_BASIC
		role, _    uint32
		_, dnsName *uint16
	}
	if err := callNetAPI("DsRoleGetPrimaryDomainInformation", localComputer, infoBasic, uintptr(unsafe.Pointer(&info))); err != nil {
		return "", false, err
	}
	defer callNetAPI("DsRoleFreeMemory", uintptr(unsafe.Pointer(info)))
	return windows.UTF16PtrToString(cmp.Or(info.dnsName, flatName)), info.role >= roleBackupController, nil
}

// optionalUTF16 converts an argument. It returns nil for "", because Windows takes NULL as omitted.
func optionalUTF16(text string) (*uint16, error) {
	if text == "" {
		return nil, nil
	}
	return windows.UTF16PtrFromString(text)
}

// Join joins a domain, and creates the host's machine account in the organizational unit ou.
func (netAPI) Join(domain, ou, user, password string) error {
	domainPtr, domainErr := optionalUTF16(domain)
	ouPtr, ouErr := optionalUTF16(ou)
	userPtr, userErr := optionalUTF16(user)
	passwordPtr, passwordErr := optionalUTF16(password)
	if err := cmp.Or(domainErr, ouErr, userErr, passwordErr); err != nil {
		return err
	}

	const (
		joinDomain    = 1 // NETSETUP_JOIN_DOMAIN
		createAccount = 2 // NETSETUP_ACCT_CREATE
	)
	return callNetAPI("NetJoinDomain", localComputer,
		uintptr(unsafe.Pointer(domainPtr)), uintptr(unsafe.Pointer(ouPtr)),
		uintptr(unsafe.Pointer(userPtr)), uintptr(unsafe.Pointer(passwordPtr)),
		joinDomain|createAccount)
}

// Verify asks the Netlogon service to test the secure channel, which is the host's authenticated
// connection to a domain controller.
func (netAPI) Verify(domain string) error {
	name, err := windows.UTF16PtrFromString(domain)
	if err != nil {
		return err
	}

	const (
		controlVerify        = 10   // NETLOGON_CONTROL_TC_VERIFY
		level                = 2    // selects NETLOGON_INFO_2
		verifyStatusReturned = 0x80 // NETLOGON_VERIFY_STATUS_RETURNED
	)
	var info *struct { // NETLOGON_INFO_2
		flags, verifyStatus uint32
		_                   *uint16
		channelStatus       uint32
	}
	err = callNetAPI("I_NetLogonControl2", localComputer, controlVerify, level,
		uintptr(unsafe.Pointer(&name)), uintptr(unsafe.Pointer(&info)))
	if err != nil {
		return err
	}
	defer windows.NetApiBufferFree((*byte)(unsafe.Pointer(info)))

	// The call succeeds even if the test fails. The outcome is in two status codes, of which
	// verifyStatus is valid only if its flag is set.
	if err := netStatus(info.channelStatus); err != nil {
		return err
	}
	if info.flags&verifyStatusReturned == 0 {
		return nil
	}
	return netStatus(info.verifyStatus)
}
