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
		return windows.NetUserEnum(nil, 0, filterNormalAccount, buffer, maxPreferredLength, count, total, nil)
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

func localUser(name string) (inventoryspec.User, error) {
	var buffer *byte
	err := windows.NetUserGetInfo(nil, windows.StringToUTF16Ptr(name), 3, &buffer)
	// Level 3 is documented only for servers. Wine lacks it, and returns NERR_InternalError.
	basic := errors.Is(err, windows.ERROR_INVALID_LEVEL) || errors.Is(err, windows.Errno(2140))
	if basic {
		err = windows.NetUserGetInfo(nil, windows.StringToUTF16Ptr(name), 1, &buffer)
	}
	if err != nil {
		return inventoryspec.User{}, err
	}
	defer windows.NetApiBufferFree(buffer)

	info := (*userInfo1)(unsafe.Pointer(buffer))
	groups, err := netNames(func(buffer **byte, count, total *uint32) error {
		return statusError(netUserGetLocalGroups.Call(0, uintptr(unsafe.Pointer(info.Name)), 0, 0,
			uintptr(unsafe.Pointer(buffer)), maxPreferredLength, uintptr(unsafe.Pointer(count)), uintptr(unsafe.Pointer(total))))
	})

	u := inventoryspec.User{
		Name:     name,
		Home:     windows.UTF16PtrToString(info.HomeDir),
		Groups:   strings.Join(groups, ","),
		Password: accountPassword(info.Flags),
	}
	if info.PasswordAge > 0 {
		u.PasswordChanged = time.Now().Add(-time.Duration(info.PasswordAge) * time.Second).Truncate(24 * time.Hour)
	}
	if basic {
		return u, err
	}

	more := (*userInfo3)(unsafe.Pointer(buffer))
	u.UID = inventoryspec.N(more.UserID)
	u.GID = inventoryspec.N(more.PrimaryGroupID)
	u.FullName = windows.UTF16PtrToString(more.FullName)
	if more.Expires != 0 && more.Expires != math.MaxUint32 { // TIMEQ_FOREVER
		u.Expires = time.Unix(int64(more.Expires), 0)
	}
	return u, err
}

// netNames returns the sorted result of a Net function at level 0, which is an array of names.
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
