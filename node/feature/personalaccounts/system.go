package personalaccounts

// This file locks and unlocks accounts with the host's own tools.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/process"
)

const (
	passwdFile = "/etc/passwd"
	shadowFile = "/etc/shadow"
	groupFile  = "/etc/group"

	// lockedDay is the expiry of a locked account, in days since 1970. A locked password alone
	// would still allow SSH keys and cron jobs.
	lockedDay = "1"

	toolPath    = "/usr/sbin:/usr/bin:/sbin:/bin"
	toolTimeout = 25 * time.Second // usermod waits up to 15 s for another program's lock
)

// system is the database of a real host.
type system struct {
	fleet fleet.ID
}

// list returns the accounts that this fleet created.
func (s *system) list() (accounts []fleet.PersonalAccount, _ error) {
	if !canManageAccounts() {
		return nil, nil
	}
	users, err := readRecords(passwdFile)
	if errors.Is(err, fs.ErrNotExist) { // a minimal container has no accounts
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	for _, user := range users {
		if a, ours := markedAccount(s.fleet, user); ours {
			accounts = append(accounts, a)
		}
	}
	return accounts, nil
}

// stillExists reports false if an administrator has deleted or replaced an account that fleet
// created. It ignores the mark, so that erasing it during a session does not prevent the lock.
func stillExists(a fleet.PersonalAccount) (bool, error) {
	users, err := readRecords(passwdFile)
	if err != nil {
		return false, err
	}
	return users[a.Name][fieldID] == idText(a), nil
}

// unlock makes an account usable, with exactly these supplementary groups. Its password stays locked.
func (*system) unlock(ctx context.Context, a fleet.PersonalAccount, groups []string) error {
	exists, err := stillExists(a)
	if err != nil {
		return err
	}
	if !exists {
		return fmt.Errorf("the account %s was deleted while it was in use", a.Name)
	}

	local, err := readRecords(groupFile)
	if err != nil {
		return err
	}
	for _, name := range groups {
		if _, found := local[name]; !found {
			return fmt.Errorf("your role names the group %s, which is not in this host's /etc/group: have it created, or removed from the role", name)
		}
	}

	if err := addBootLock(a); err != nil {
		return fmt.Errorf("cannot arrange to lock the account after a power failure: %w", err)
	}

	const never = ""
	_, err = runTool(ctx, "usermod", "--expiredate", never, "--groups", strings.Join(groups, ","), a.Name)
	return err
}

// lock undoes unlock.
func (*system) lock(ctx context.Context, a fleet.PersonalAccount) error {
	if err := disable(ctx, a); err != nil {
		return err
	}
	if err := stopLingering(ctx, a); err != nil {
		return err
	}
	return removeBootLock(a)
}

// lingerFile makes logind start an account's services at boot, which fails if the account is locked.
func lingerFile(a fleet.PersonalAccount) string { return "/var/lib/systemd/linger/" + a.Name }

func stopLingering(ctx context.Context, a fleet.PersonalAccount) error {
	if _, err := os.Lstat(lingerFile(a)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	// loginctl also stops the account's service manager, but needs logind to be running.
	if _, err := runTool(ctx, "loginctl", "disable-linger", a.Name); err == nil {
		return nil
	}
	return os.Remove(lingerFile(a))
}

func (*system) lookUp(ctx context.Context, a fleet.PersonalAccount, without []string) (process.Account, error) {
	account, err := process.LookupUser(a.Name)
	if err != nil || len(without) == 0 {
		return account, err
	}

	// A directory service can add groups too, so ask for all of them. The primary one comes first.
	names, err := runTool(ctx, "id", "--groups", "--name", "--zero", a.Name)
	if err != nil {
		return process.Account{}, err
	}
	account.LoginGroups = missingFrom(without, strings.FieldsFunc(names, func(r rune) bool { return r == 0 }))
	return account, nil
}

// disable expires an account and removes it from its groups, unless that has been done.
func disable(ctx context.Context, a fleet.PersonalAccount) error {
	exists, err := stillExists(a)
	if err != nil {
		return err
	}
	if !exists {
		return nil
	}

	shadows, err := readRecords(shadowFile)
	if err != nil {
		return err
	}
	groups, err := readRecords(groupFile)
	if err != nil {
		return err
	}
	shadow := shadows[a.Name]
	locked := shadow[fieldExpires] == lockedDay && strings.HasPrefix(shadow[fieldPassword], "!")
	if locked && !isMemberOfAny(groups, a.Name) {
		return nil
	}

	const none = ""
	_, err = runTool(ctx, "usermod", "--lock", "--expiredate", lockedDay, "--groups", none, a.Name)
	return err
}

func isMemberOfAny(groups map[string]record, user string) bool {
	for _, group := range groups {
		if slices.Contains(strings.Split(group[fieldMembers], ","), user) {
			return true
		}
	}
	return false
}

// toolError is the failure of a tool that ran.
type toolError struct {
	tool   string
	code   int
	stderr string
}

func (e *toolError) Error() string {
	return fmt.Sprintf("%s failed with exit code %d: %s", e.tool, e.code, e.stderr)
}

// runTool returns the output of a system tool. It lets the tool finish even if ctx is done, because
// a tool that is killed leaves its change half made.
func runTool(ctx context.Context, tool string, args ...string) (string, error) {
	path, err := findTool(tool)
	if err != nil {
		return "", err
	}

	var stdout, stderr strings.Builder
	exit, err := process.Run(context.WithoutCancel(ctx), process.Spec{
		Args:    append([]string{path}, args...),
		Env:     []string{"PATH=" + toolPath, "LC_ALL=C", "TZ=UTC"},
		Stdout:  &stdout,
		Stderr:  &stderr,
		Timeout: toolTimeout,
	})
	if err != nil {
		return "", err
	}
	if exit.Code != 0 {
		return "", &toolError{tool: tool, code: exit.Code, stderr: strings.Join(strings.Fields(stderr.String()), " ")}
	}
	return stdout.String(), nil
}

func findTool(tool string) (string, error) {
	for _, dir := range filepath.SplitList(toolPath) {
		path := filepath.Join(dir, tool)
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("personal accounts require %s, which is not installed on this host", tool)
}
