package personalaccounts

// A power failure leaves the accounts of open sessions and jobs unlocked, with their groups. The agent locks
// them when it starts, but cron and sshd can start earlier. An @reboot job could then use sudo,
// although its owner was revoked while the host was off.
//
// So each unlocked account has a systemd unit that locks it early in the next boot. systemd also
// starts such a unit along with any other service, which must not lock the account of an open session.
// A file in /run, which is empty after a boot, disables the unit until then.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

const (
	systemdMarker = "/run/systemd/system" // exists if systemd is the init system
	unitDir       = "/etc/systemd/system"
	earlyUnitsDir = unitDir + "/sysinit.target.wants"
	sameBootFile  = "/run/fleet-personal-accounts"
)

// bootLockUnit has placeholders for the account's name, the path of usermod and the account's lingerFile.
const bootLockUnit = `# fleet removes this unit when it locks the account.
[Unit]
Description=Lock the personal account %[1]s
DefaultDependencies=no
After=local-fs.target
Before=sysinit.target
ConditionPathExists=!` + sameBootFile + `

[Service]
Type=oneshot
ExecStart=%[2]s --lock --expiredate ` + lockedDay + ` --groups "" %[1]s
ExecStart=-/bin/rm -f %[3]s
TimeoutStartSec=60
`

func bootLockName(a fleet.PersonalAccount) string {
	return "fleet-lock-" + a.Name + ".service"
}

// addBootLock durably installs an account's unit. It does nothing on a host without systemd.
func addBootLock(a fleet.PersonalAccount) error {
	if _, err := os.Stat(systemdMarker); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	usermod, err := findTool("usermod")
	if err != nil {
		return err
	}
	if err := os.WriteFile(sameBootFile, nil, 0o600); err != nil {
		return err
	}
	if err := os.MkdirAll(earlyUnitsDir, 0o755); err != nil {
		return err
	}

	unit := filepath.Join(unitDir, bootLockName(a))
	content := fmt.Appendf(nil, bootLockUnit, a.Name, usermod, lingerFile(a))
	if err := private.Replace(unit, content, 0o644); err != nil {
		return err
	}

	err = os.Symlink(unit, filepath.Join(earlyUnitsDir, bootLockName(a)))
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return private.SyncDir(earlyUnitsDir)
}

// removeBootLock removes an account's unit, if it has one.
func removeBootLock(a fleet.PersonalAccount) error {
	for _, dir := range []string{earlyUnitsDir, unitDir} {
		err := os.Remove(filepath.Join(dir, bootLockName(a)))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
