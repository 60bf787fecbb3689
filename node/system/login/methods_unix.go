//go:build linux || darwin

package login

// A login must follow the host's PAM rules, but this binary does not link libpam. So the login
// process is started through a program that applies them: a Python script that calls libpam, or
// su on a host without Python.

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
	"fleet/node/system/selinux"
)

//go:embed pam.py
var pamScript string

// Exit codes of pam.py.
const (
	exitUnavailable = 69
	exitDenied      = 77
)

// errUnavailable means that this host lacks what a method needs.
var errUnavailable = errors.New("login method not available")

// A method wraps the login process's spec in a program that applies the host's login policy.
// The warning says what it leaves out.
type method func(c Config, spec *process.Spec) (warning string, err error)

// agentContext is the empty SELinux context, with which a session keeps the agent's own.
const agentContext = ""

// methods returns the login methods, starting with the one closest to sshd's behavior.
func methods() (all []method) {
	if runtime.GOOS != "linux" || os.Geteuid() != 0 || hostPolicy.service() == "" {
		return []method{withoutPAM}
	}

	contexts := []string{agentContext}
	if selinux.Enabled() {
		contexts = append(selinux.LoginContexts(), agentContext)
	}
	for _, context := range contexts {
		all = append(all, withLibpam("/usr/libexec/platform-python", context), withLibpam("/usr/bin/python3", context))
	}
	return append(all, withSu)
}

// runScript runs the file in its first argument, after removing the working directory from the
// import path. It exits with exitUnavailable before Python 3.6. Python 2, which is platform-python
// on RHEL 7, must be able to parse it.
var runScript = fmt.Sprintf("import sys; del sys.path[0], sys.argv[0]; sys.version_info < (3, 6) and sys.exit(%d); exec(open(sys.argv[0]).read())", exitUnavailable)

// withLibpam returns the method that runs pam.py with an interpreter and an SELinux context.
func withLibpam(python, context string) method {
	return func(c Config, spec *process.Spec) (warning string, err error) {
		if firstFile(python) == "" {
			return "", errUnavailable
		}
		if context == agentContext {
			warning, err = checkAgentContext(c, "fleet's policy module is missing or does not work; "+selinux.ModuleHint)
			if err != nil {
				return "", err
			}
		}

		// A pipe keeps the script out of the process list and works on a full disk.
		script, w, err := os.Pipe()
		if err != nil {
			return "", err
		}
		go func() {
			defer w.Close()
			_, _ = w.WriteString(pamScript) // fails only if Python does not start
		}()

		// Python runs as root, so it ignores its environment variables (-E) and site packages (-s, -S),
		// and writes no bytecode (-B).
		a := c.Account
		interpreter := []string{python, "-EsSBc", runScript, inherit(spec, script)}
		scriptArgs := []string{hostPolicy.service(), context, a.Name, a.UID, a.GID, strings.Join(a.LoginGroups, ":"), c.From}
		spec.Args = slices.Concat(interpreter, scriptArgs, spec.Args)
		spec.Env = []string{accountVariable + "=" + a.UID + ":" + a.GID}
		spec.SwitchesUser = true
		spec.WaitsAtGate = true
		return warning, nil
	}
}

// checkAgentContext rejects an account that would escape its confinement in the agent's SELinux context.
func checkAgentContext(c Config, cause string) (warning string, err error) {
	switch {
	case !selinux.Enforcing():
		return "", nil
	case c.Account.UID != rootUID && selinux.MayConfine(c.Account.Name):
		return "", fmt.Errorf("cannot apply the account's SELinux context: %s", cause)
	}
	return "this session has the agent's SELinux context: " + cause, nil
}

// withSu starts the login process through su, whose PAM configuration shares most rules with
// sshd's. It rejects a non-root login if using su would bypass a PAM rule that can deny it.
func withSu(c Config, spec *process.Spec) (warning string, err error) {
	su := firstFile("/usr/bin/su", "/bin/su")
	if su == "" {
		return "", errors.New("install python3 on this host to apply its PAM configuration")
	}
	if err := checkBasicRules(c); err != nil {
		return "", err
	}
	if warning, err = checkAgentContext(c, "install python3 on this host"); err != nil {
		return "", err
	}

	if rule, decides := hostPolicy.skippedBySu(); rule != "" && c.Account.UID != rootUID {
		warning = fmt.Sprintf("install python3 on this host to apply %s of the PAM service %s", rule, hostPolicy.service())
		if decides {
			return "", errors.New(warning)
		}
	}

	// Three programs run before the login process:
	//
	//  1. sh sets the audit login UID to $0, because su does not. It ignores failures: containers and
	//     some kernels forbid the write. It then moves stdin, the control socket, to descriptor 9.
	//  2. su runs without input, so that a prompt for a new password fails.
	//  3. sh, now as the account, moves descriptor 9 back to stdin.
	const script = `{ echo "$0" >/proc/self/loginuid; } 2>/dev/null; exec "$@" 9<&0 </dev/null`
	command := "exec " + strings.Join(spec.Args, " ") + " <&9 9<&-"
	spec.Args = []string{"/bin/sh", "-c", script, c.Account.UID, su, "-s", "/bin/sh", "-c", command}
	for _, group := range c.Account.LoginGroups {
		spec.Args = append(spec.Args, "--supp-group="+group) // the first also becomes the primary group
	}
	spec.Args = append(spec.Args, "--", c.Account.Name)
	spec.SwitchesUser = true
	return warning, nil
}

// withoutPAM is the method that starts the login process directly.
func withoutPAM(c Config, _ *process.Spec) (warning string, err error) {
	return "", checkBasicRules(c)
}

// checkBasicRules applies nologin and account expiry, except to the agent's own account.
func checkBasicRules(c Config) error {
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
