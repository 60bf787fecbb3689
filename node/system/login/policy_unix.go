//go:build linux || darwin

package login

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
)

// policy reads a host's login rules from its root file system.
type policy struct{ root fs.FS }

var hostPolicy = policy{os.DirFS("/")}

// service returns the PAM service for sessions, or "" on a host without PAM. It falls back to
// other login services, because uninstalling the SSH server can remove sshd's PAM file.
func (p policy) service() string {
	for _, name := range []string{"fleet", "sshd", "remote", "login", "su"} {
		if _, ok := p.serviceFile(name); ok {
			return name
		}
	}
	return ""
}

func (p policy) serviceFile(name string) (string, bool) {
	dirs := []string{"etc/pam.d", "usr/lib/pam.d", "usr/etc/pam.d"}
	if path.IsAbs(name) {
		dirs = []string{"."}
	}
	for _, dir := range dirs {
		if b, err := fs.ReadFile(p.root, path.Join(dir, name)); err == nil {
			return string(b), true
		}
	}
	return "", false
}

// accountRules returns the account lines of a service without their first word, with
// includes expanded.
func (p policy) accountRules(service string, seen map[string]bool) (rules []string) {
	if seen[service] {
		return nil
	}
	seen[service] = true
	text, _ := p.serviceFile(service)
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
		line, _, _ = strings.Cut(line, "#")
		switch f := strings.Fields(line); {
		case len(f) >= 2 && f[0] == "@include":
			rules = append(rules, p.accountRules(f[1], seen)...)
		case len(f) < 3 || !strings.EqualFold(strings.TrimPrefix(f[0], "-"), "account"):
		case strings.EqualFold(f[1], "include") || strings.EqualFold(f[1], "substack"):
			rules = append(rules, p.accountRules(f[2], seen)...)
		default:
			rules = append(rules, strings.Join(f[1:], " "))
		}
	}
	return rules
}

// skippedBySu returns, quoted, the first account rule for sessions that su may evaluate
// differently, or "". The order matters, because a rule can end the evaluation.
func (p policy) skippedBySu() string {
	rules := func(service string) []string {
		return slices.DeleteFunc(p.accountRules(service, map[string]bool{}), func(rule string) bool {
			return strings.HasSuffix(rule, " pam_nologin.so") // covered by check
		})
	}
	su := rules("su")
	for i, rule := range rules(p.service()) {
		// pam_access needs the client's address, which su does not pass on.
		if i >= len(su) || su[i] != rule || strings.Contains(rule, "pam_access.so") {
			return strconv.Quote("account " + rule)
		}
	}
	return ""
}

// check applies the rules that sshd applies without PAM: nologin and account expiry.
func (p policy) check(user string) error {
	for _, name := range []string{"etc/nologin", "run/nologin"} {
		if _, err := fs.Stat(p.root, name); err == nil {
			return fleet.Errorf(fleet.Denied, "/%s exists", name)
		}
	}
	shadow, err := fs.ReadFile(p.root, "etc/shadow")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	const expiryField, day = 7, 24 * 60 * 60
	for line := range strings.Lines(string(shadow)) {
		if f := strings.Split(line, ":"); len(f) > expiryField && f[0] == user {
			if expiry, err := strconv.ParseInt(f[expiryField], 10, 64); err == nil && expiry >= 0 && expiry <= time.Now().Unix()/day {
				return fleet.Errorf(fleet.Denied, "the account has expired")
			}
		}
	}
	return nil
}
