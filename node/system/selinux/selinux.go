// Package selinux gives sessions and new files the contexts that the host's policy expects.
// On a host without SELinux, it does nothing.
package selinux

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet/node/system/process"
)

// Module is the policy module that sessions need, in the Common Intermediate Language.
//
//go:embed fleet.cil
var Module string

// ModuleName is the name under which Module is installed.
const ModuleName = "fleet"

// ModuleHint says how to install Module.
const ModuleHint = "run on the host: fleet agent --service"

const enforceFile = "/sys/fs/selinux/enforce"

// Enabled reports whether SELinux is enforcing or permissive.
func Enabled() bool {
	_, err := os.Stat(enforceFile)
	return err == nil
}

// Enforcing reports whether SELinux denies what its policy does not allow.
func Enforcing() bool {
	mode, _ := os.ReadFile(enforceFile) // missing without SELinux
	return bytes.HasPrefix(mode, []byte("1"))
}

// LoginContexts returns the contexts in which the loaded policy may expect PAM to open a remote
// session, the most likely first. A module that an earlier release installed allows only the last.
func LoginContexts() []string { return loginContexts(isValid) }

func loginContexts(isValid func(context string) bool) []string {
	const (
		session = "system_u:system_r:sshd_session_t:s0-s0:c0.c1023"
		daemon  = "system_u:system_r:sshd_t:s0-s0:c0.c1023"
	)
	if isValid(session) {
		return []string{session, daemon}
	}
	return []string{daemon}
}

// isValid asks the kernel whether the loaded policy has a context, as security_check_context(3) does.
func isValid(context string) bool {
	f, err := os.OpenFile("/sys/fs/selinux/context", os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // the write has the answer
	_, err = f.WriteString(context + "\x00")
	return err == nil
}

// HasModule reports whether Module is installed. It requires root.
func HasModule() bool {
	for _, store := range []string{"/var/lib/selinux", "/etc/selinux"} {
		if found, _ := filepath.Glob(store + "/*/active/modules/*/" + ModuleName); len(found) > 0 { // the pattern is valid
			return true
		}
	}
	return false
}

// MayConfine reports whether the policy can map an account to an SELinux user other than unconfined_u.
// If that cannot be determined, it returns true.
func MayConfine(account string) bool {
	// id also finds the groups in a directory service. With -z, it separates their names with NULs.
	out, err := run("/usr/bin/id", "-Gnz", "--", account)
	groupsUnknown := err != nil
	groups := strings.Split(out, "\x00")
	isMember := func(group string) bool {
		if groupsUnknown { // any mapping of a group may apply
			return true
		}
		return slices.Contains(groups, group)
	}
	return mayConfine(os.DirFS("/"), account, isMember)
}

func mayConfine(root fs.FS, account string, isMember func(group string) bool) bool {
	// A line such as SELINUXTYPE=targeted names the policy in use.
	config, _ := fs.ReadFile(root, "etc/selinux/config") // without it, the policy is unknown
	match := regexp.MustCompile(`(?m)^\s*SELINUXTYPE=["']?([\w.-]+)`).FindSubmatch(config)
	if match == nil {
		return true
	}
	policy := string(match[1])

	// Each line of seusers is LOGIN:USER[:RANGE], where LOGIN is an account, %GROUP or __default__.
	// For example, "%admins:staff_u:s0" confines the members of admins. A line for the account itself
	// is final. Otherwise, it is enough that the default or one of the account's groups is confined.
	text, _ := fs.ReadFile(root, "etc/selinux/"+policy+"/seusers") // without it, no account is unconfined
	confinedByDefault := true
	confinedByGroup := false
	for line := range strings.Lines(string(text)) {
		login, user, _ := strings.Cut(strings.TrimSpace(line), ":")
		group, isGroup := strings.CutPrefix(login, "%")
		confined := user != "unconfined_u" && !strings.HasPrefix(user, "unconfined_u:")
		switch {
		case login == account:
			return confined
		case login == "__default__":
			confinedByDefault = confined
		case isGroup && isMember(group):
			confinedByGroup = confinedByGroup || confined
		}
	}
	return confinedByDefault || confinedByGroup
}

// LabelNew gives new files and directories the policy's labels for their paths. Each directory
// must come before its contents. Below a directory that was labeled by hand, they keep the label
// that they inherited.
func LabelNew(paths ...string) error {
	const restorecon = "/sbin/restorecon"
	if _, err := os.Stat(restorecon); err != nil || !Enabled() {
		return nil
	}

	relabel, err := belowStandardDirs(paths)
	if err != nil {
		return fmt.Errorf("read the SELinux label: %w", err)
	}

	const pathsPerCall = 200 // within the limit of a command line
	for batch := range slices.Chunk(relabel, pathsPerCall) {
		// -F resets the whole context instead of only the type, and -i ignores missing files.
		args := append([]string{restorecon, "-F", "-i", "--"}, batch...)
		if _, err := run(args...); err != nil {
			return fmt.Errorf("set the SELinux label: %w", err)
		}
	}
	return nil
}

// belowStandardDirs returns the paths whose directory has, or is about to get, the policy's label.
func belowStandardDirs(paths []string) (selected []string, _ error) {
	standard := map[string]bool{}
	for _, path := range paths {
		dir := filepath.Dir(path)
		if _, known := standard[dir]; !known {
			isStandard, err := hasStandardType(dir)
			if err != nil {
				return nil, err
			}
			standard[dir] = isStandard
		}

		// If path is a new directory, it is not relabeled yet, so its contents must use this answer.
		standard[path] = standard[dir]
		if standard[path] {
			selected = append(selected, path)
		}
	}
	return selected, nil
}

// hasStandardType reports whether a directory has the type that the policy gives its path. A dry
// run of restorecon cannot tell: it accepts types such as httpd_sys_content_t anywhere.
func hasStandardType(dir string) (bool, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return false, err
	}
	actual, err := run("/usr/bin/stat", "-c", "%C", "--", dir)
	if err != nil {
		return false, err
	}
	policy, err := run("/usr/sbin/matchpathcon", "-n", "--", dir)
	return sameType(actual, policy), err
}

// sameType reports whether two contexts of the form USER:ROLE:TYPE[:LEVEL] have the same type.
func sameType(a, b string) bool {
	x := strings.Split(strings.TrimSpace(a), ":")
	y := strings.Split(strings.TrimSpace(b), ":")
	return len(x) > 2 && len(y) > 2 && x[2] == y[2]
}

// run returns the output of a program that succeeds.
func run(args ...string) (string, error) {
	spec := process.Spec{Args: args, Timeout: time.Minute}
	stdout, stderr, exit, err := process.Output(context.Background(), spec, process.Capture{Stdout: 1 << 20, Stderr: 300})
	if err == nil && exit.Code != 0 {
		err = fmt.Errorf("%s exited with code %d: %s", args[0], exit.Code, strings.TrimSpace(stderr.String()))
	}
	return stdout.String(), err
}
