package domainjoin

import (
	"cmp"
	"errors"
	"unsafe"

	"golang.org/x/sys/windows"
)

func systemNetSetup() NetSetup { return netAPI{} }

type netAPI struct{}

var netapi32 = windows.NewLazySystemDLL("netapi32.dll")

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

	const (
		infoBasic            = 1
		roleBackupController = 4
	)
	var info *struct { // the start of DSROLE_PRIMARY_DOMAIN_INFO_BASIC
		role, _    uint32
		_, dnsName *uint16
	}
	if err := callNetAPI("DsRoleGetPrimaryDomainInformation", 0, infoBasic, uintptr(unsafe.Pointer(&info))); err != nil {
		return "", false, err
	}
	defer callNetAPI("DsRoleFreeMemory", uintptr(unsafe.Pointer(info)))
	return windows.UTF16PtrToString(cmp.Or(info.dnsName, flatName)), info.role >= roleBackupController, nil
}

func (netAPI) Join(domain, ou, user, password string) (err error) {
	var p [4]*uint16
	for i, text := range []string{domain, ou, user, password} {
		if text == "" {
			continue
		}
		if p[i], err = windows.UTF16PtrFromString(text); err != nil {
			return err
		}
	}

	const (
		joinDomain    = 1
		createAccount = 2
	)
	return callNetAPI("NetJoinDomain", 0, uintptr(unsafe.Pointer(p[0])), uintptr(unsafe.Pointer(p[1])),
		uintptr(unsafe.Pointer(p[2])), uintptr(unsafe.Pointer(p[3])), joinDomain|createAccount)
}

func (netAPI) Verify(domain string) error {
	name, err := windows.UTF16PtrFromString(domain)
	if err != nil {
		return err
	}

	const (
		controlVerify        = 10
		level                = 2
		verifyStatusReturned = 0x80
	)
	var info *struct { // NETLOGON_INFO_2
		flags, verifyStatus uint32
		_                   *uint16
		channelStatus       uint32
	}
	err = callNetAPI("I_NetLogonControl2", 0, controlVerify, level, uintptr(unsafe.Pointer(&name)), uintptr(unsafe.Pointer(&info)))
	if err != nil {
		return err
	}
	defer windows.NetApiBufferFree((*byte)(unsafe.Pointer(info)))

	if info.channelStatus == 0 && info.flags&verifyStatusReturned != 0 {
		return netStatus(info.verifyStatus)
	}
	return netStatus(info.channelStatus)
}
