package inventory

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"

	"fleet/node/spec/inventoryspec"
)

var netUserGetLocalGroups = windows.NewLazySystemDLL("netapi32.dll").NewProc("NetUserGetLocalGroups")

const maxPreferredLength = math.MaxUint32 // return all entries at once

// The level of a Net function selects the structure that it returns.
const (
	levelNames = 0 // only a name
	levelBasic = 1 // USER_INFO_1
	levelFull  = 3 // USER_INFO_3, which starts with the fields of USER_INFO_1
)

const errNetInternal = windows.Errno(2140) // NERR_InternalError

// userInfo1 is USER_INFO_1.
type userInfo1 struct {
	Name, Password         *uint16
	PasswordAge, Privilege uint32
	HomeDir, Comment       *uint16
	Flags                  uint32
	ScriptPath             *uint16
}

// userInfo3 is the start of USER_INFO_3.
type userInfo3 struct {
	_                                          userInfo1
	AuthFlags                                  uint32
	FullName, UserComment, Parms, Workstations *uint16
	LastLogon, LastLogoff, Expires             uint32
	MaxStorage, UnitsPerWeek                   uint32
	LogonHours                                 *byte
	BadPasswords, Logons                       uint32
	LogonServer                                *uint16
	Country, CodePage, UserID, PrimaryGroupID  uint32
}

// windowsUsers lists the local accounts.
func windowsUsers(context.Context) (list []inventoryspec.User, _ error) {
	const domainController, filterNormalAccount = 2, 2
	if windows.RtlGetVersion().ProductType == domainController { // it would list the whole domain
		return nil, fmt.Errorf("%w: a domain controller has no local accounts", inventoryspec.ErrUnsupported)
	}

	names, err := netNames(func(buffer **byte, count, total *uint32) error {
		return windows.NetUserEnum(nil, levelNames, filterNormalAccount, buffer, maxPreferredLength, count, total, nil)
	})
	if err != nil {
		return nil, fmt.Errorf("list accounts: %w", err)
	}

	for _, name := range names {
		u, err := localUser(name)
		if err != nil {
			return nil, fmt.Errorf("read the account %s: %w", name, err)
		}
		list = append(list, u)
	}
	return list, nil
}

// localUser describes an account. If only its groups cannot be read, it returns the rest with the error.
func localUser(name string) (inventoryspec.User, error) {
	var buffer *byte
	err := windows.NetUserGetInfo(nil, windows.StringToUTF16Ptr(name), levelFull, &buffer)

	// levelFull is documented only for servers. Wine lacks it, and returns errNetInternal.
	basicOnly := errors.Is(err, windows.ERROR_INVALID_LEVEL) || errors.Is(err, errNetInternal)
	if basicOnly {
		err = windows.NetUserGetInfo(nil, windows.StringToUTF16Ptr(name), levelBasic, &buffer)
	}
	if err != nil {
		return inventoryspec.User{}, err
	}
	defer windows.NetApiBufferFree(buffer)

	info := (*userInfo1)(unsafe.Pointer(buffer))
	groups, groupsErr := localGroupsOf(info.Name)

	u := inventoryspec.User{
		Name:     name,
		Home:     windows.UTF16PtrToString(info.HomeDir),
		Groups:   strings.Join(groups, ","),
		Password: accountPassword(info.Flags),
	}
	if info.PasswordAge > 0 {
		age := time.Duration(info.PasswordAge) * time.Second
		u.PasswordChanged = time.Now().Add(-age).Truncate(24 * time.Hour)
	}
	if basicOnly {
		return u, groupsErr
	}

	more := (*userInfo3)(unsafe.Pointer(buffer))
	u.UID = inventoryspec.N(more.UserID)
	u.GID = inventoryspec.N(more.PrimaryGroupID)
	u.FullName = windows.UTF16PtrToString(more.FullName)
	if more.Expires != 0 && more.Expires != math.MaxUint32 { // TIMEQ_FOREVER
		u.Expires = time.Unix(int64(more.Expires), 0)
	}
	return u, groupsErr
}

func localGroupsOf(user *uint16) ([]string, error) {
	const localServer, noFlags = 0, 0
	return netNames(func(buffer **byte, count, total *uint32) error {
		return statusError(netUserGetLocalGroups.Call(
			localServer, uintptr(unsafe.Pointer(user)), levelNames, noFlags,
			uintptr(unsafe.Pointer(buffer)), maxPreferredLength,
			uintptr(unsafe.Pointer(count)), uintptr(unsafe.Pointer(total)),
		))
	})
}

// netNames returns the sorted result of a Net function at levelNames. Windows allocates the buffer,
// which must be freed even if the call fails with a partial result.
func netNames(call func(buffer **byte, count, total *uint32) error) (names []string, _ error) {
	var buffer *byte
	var count, total uint32
	err := call(&buffer, &count, &total)
	if buffer == nil {
		return nil, err
	}
	defer windows.NetApiBufferFree(buffer)

	for _, name := range unsafe.Slice((**uint16)(unsafe.Pointer(buffer)), count) {
		names = append(names, windows.UTF16PtrToString(name))
	}
	slices.Sort(names)
	return names, err
}
