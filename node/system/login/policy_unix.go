//go:build linux || darwin

package login

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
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

// rules returns a PAM service's lines of one type, without the type and with includes expanded. For
// the type "account", the line "account required pam_unix.so" gives "required pam_unix.so".
func (p policy) rules(typ, service string) []string {
	return p.expandRules(typ, service, map[string]bool{})
}

// expandRules implements rules. It skips the services in seen, so that a cycle of includes ends.
func (p policy) expandRules(typ, service string, seen map[string]bool) (rules []string) {
	if seen[service] {
		return nil
	}
	seen[service] = true
	text, found := p.serviceFile(service)
	if !found {
		// A missing file makes PAM fail, so keep the include as a rule instead of dropping it.
		return []string{"include " + service}
	}

	text = strings.ReplaceAll(text, "\\\n", " ") // join continued lines
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) >= 2 && words[0] == "@include" {
			rules = append(rules, p.expandRules(typ, words[1], seen)...)
			continue
		}

		// A rule is "[-]TYPE CONTROL MODULE [ARGUMENTS]". An include has a service in place of the module.
		if len(words) < 3 || !strings.EqualFold(strings.TrimPrefix(words[0], "-"), typ) {
			continue
		}
		control, included := words[1], words[2]
		if strings.EqualFold(control, "include") || strings.EqualFold(control, "substack") {
			rules = append(rules, p.expandRules(typ, included, seen)...)
		} else {
			rules = append(rules, strings.Join(words[1:], " "))
		}
	}
	return rules
}

// Session modules that fleet never applies or applies itself, and those that can deny or confine a login.
var (
	ignoredModules  = lazyregexp.New(`pam_(keyinit|lastlog2?|loginuid|mail|motd|env|selinux|wtmpdb)\.so`)
	decidingModules = lazyregexp.New(`pam_(access|chroot|deny|exec|listfile|namespace|succeed_if|time)\.so`)
)

// usesOrigin matches a rule that depends on the client's address, the terminal or the service, which
// differ under su.
var usesOrigin = lazyregexp.New(`pam_(access|sss|time)\.so|[ =](rhost|ruser|service|tty)( |$)`)

// skippedBySu returns, quoted, a PAM rule that su may not apply, or "". decides is whether that rule
// can deny the login.
//
// On a host without Python, fleet logs accounts in through su. PAM then applies su's rules instead
// of those for remote logins, so the two sets must be compared.
func (p policy) skippedBySu() (skipped string, decides bool) {
	if rule := p.accountRuleSkippedBySu(); rule != "" {
		return rule, true
	}
	return p.sessionRuleSkippedBySu()
}

// accountRuleSkippedBySu returns the first account rule that su may evaluate differently, or "". su
// must have each rule in the same position, because an earlier rule can end the evaluation.
func (p policy) accountRuleSkippedBySu() string {
	accountRules := func(service string) []string {
		return slices.DeleteFunc(p.rules("account", service), func(rule string) bool {
			return strings.HasSuffix(rule, " pam_nologin.so") // covered by check
		})
	}

	su := accountRules("su")
	for i, rule := range accountRules(p.service()) {
		sameUnderSu := i < len(su) && su[i] == rule
		runsProgram := strings.Contains(rule, "pam_exec.so") // which can depend on anything
		if !sameUnderSu || usesOrigin.MatchString(rule) || runsProgram {
			return strconv.Quote("account " + rule)
		}
	}
	return ""
}

// sessionRuleSkippedBySu is skippedBySu for session rules, in any order. It prefers a rule that can
// deny the login, and otherwise returns the first skipped rule whose module is not ignored.
func (p policy) sessionRuleSkippedBySu() (skipped string, decides bool) {
	su := p.rules("session", "su")
	for _, rule := range p.rules("session", p.service()) {
		canDeny := decidingModules.MatchString(rule)
		decidesByOrigin := canDeny && usesOrigin.MatchString(rule)
		if slices.Contains(su, rule) && !decidesByOrigin {
			continue
		}

		quoted := strconv.Quote("session " + rule)
		optional := strings.HasPrefix(strings.ToLower(rule), "optional ")
		switch {
		case canDeny && !optional:
			return quoted, true
		case !ignoredModules.MatchString(rule):
			skipped = cmp.Or(skipped, quoted)
		}
	}
	return skipped, false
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

	const expiryField = 7 // in days since 1970; see shadow(5)
	const day = 24 * 60 * 60
	for line := range strings.Lines(string(shadow)) {
		fields := strings.Split(line, ":")
		if len(fields) <= expiryField || fields[0] != user {
			continue
		}
		expiry, err := strconv.ParseInt(fields[expiryField], 10, 64)
		expires := err == nil && expiry >= 0
		if expires && expiry <= time.Now().Unix()/day {
			return fleet.Errorf(fleet.Denied, "the account has expired")
		}
	}
	return nil
}
