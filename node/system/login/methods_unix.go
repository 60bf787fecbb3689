//go:build linux || darwin

package login

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"fleet/node/system/process"
)

//go:embed pam.py
var pamScript string

// Exit codes of pam.py.
const exitUnavailable, exitDenied = 69, 77

// errUnavailable means that this host lacks what a method needs.
var errUnavailable = errors.New("login method not available")

// A method wraps the login process's spec in a program that applies the host's login policy.
type method func(c Config, spec *process.Spec) error

// methods returns the login methods, starting with the one closest to sshd's behavior.
func methods() []method {
	if runtime.GOOS != "linux" || os.Geteuid() != 0 || hostPolicy.service() == "" {
		return []method{withoutPAM}
	}
	return []method{withLibpam, withSu}
}

func withLibpam(c Config, spec *process.Spec) error {
	python := firstFile("/usr/libexec/platform-python", "/usr/bin/python3")
	if python == "" {
		return errUnavailable
	}
	// A pipe keeps the script out of the process list and works on a full disk.
	script, w, err := os.Pipe()
	if err != nil {
		return err
	}
	go func() {
		defer w.Close()
		_, _ = w.WriteString(pamScript) // fails only if Python does not start
	}()
	a := c.Account
	spec.Args = slices.Concat([]string{python, "-ISB", inherit(spec, script), hostPolicy.service(), a.Name, a.UID, a.GID, c.From}, spec.Args)
	spec.Env = []string{accountVariable + "=" + a.UID + ":" + a.GID}
	spec.SwitchesUser = true
	return nil
}

// withSu starts the login process through su, whose PAM configuration shares most rules with
// sshd's. It rejects a non-root login if using su would bypass a PAM account rule.
func withSu(c Config, spec *process.Spec) error {
	su := firstFile("/usr/bin/su", "/bin/su")
	if su == "" {
		return errors.New("install python3 on this host to apply its PAM configuration")
	}
	if err := withoutPAM(c, spec); err != nil {
		return err
	}
	if module := hostPolicy.skippedBySu(); module != "" && c.Account.UID != rootUID {
		return fmt.Errorf("install python3 on this host to apply %s of the PAM service %s", module, hostPolicy.service())
	}
	// Set the audit login UID, because su does not. Ignore failures: containers and some kernels
	// forbid the write.
	const script = `{ echo "$0" >/proc/self/loginuid; } 2>/dev/null; exec "$@"`
	spec.Args = []string{"/bin/sh", "-c", script, c.Account.UID, su, "-s", "/bin/sh", "-c", "exec " + strings.Join(spec.Args, " "), "--", c.Account.Name}
	spec.SwitchesUser = true
	return nil
}

func withoutPAM(c Config, _ *process.Spec) error {
	if c.Account.Own {
		return nil
	}
	return hostPolicy.check(c.Account.Name)
}

// ownBinary returns the path by which the login process starts. On Linux it works even
// if the binary was replaced, or is in a directory that the account cannot enter.
func ownBinary(spec *process.Spec) (string, error) {
	if runtime.GOOS != "linux" {
		return os.Executable()
	}
	f, err := os.Open("/proc/self/exe")
	if err != nil {
		return "", err
	}
	return inherit(spec, f), nil
}

// firstInherited is the descriptor number of process.Spec.Files[0].
const firstInherited = 4

// inherit passes a file to the process and returns its path there.
func inherit(spec *process.Spec, f *os.File) string {
	spec.Files = append(spec.Files, f)
	return filepath.Join("/proc/self/fd", fmt.Sprint(firstInherited+len(spec.Files)-1))
}

func firstFile(paths ...string) string {
	for _, path := range paths {
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return ""
}
