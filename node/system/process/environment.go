package process

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// MaxEnvValue is Linux's limit for one "NAME=value" string: MAX_ARG_STRLEN without the NUL.
const MaxEnvValue = 128<<10 - 1

// refused lists variables that make the dynamic loader, libc or a shell load or run code. A
// trailing "*" matches any suffix.
var refused = []string{
	"LD_*", "DYLD_*", "GLIBC_TUNABLES", "GCONV_PATH", "LOCPATH", "NLSPATH", "MALLOC_*", "RESOLV_HOST_CONF",
	"BASH_ENV", "BASH_FUNC_*", "BASHOPTS", "SHELLOPTS", "ENV", "PS4", "IFS", "PROMPT_COMMAND",
	MarkVariable,
}

// refusedAnyCase lists, in upper case, the variables that inject code into .NET and
// PowerShell. They match case-insensitively, as on Windows, and on every platform, because
// both are cross-platform.
var refusedAnyCase = []string{
	"COR_*", "CORECLR_*", "DOTNET_STARTUP_HOOKS", "DOTNET_ADDITIONAL_DEPS", "DOTNET_SHARED_STORE", "PSMODULEPATH",
}

var (
	envNamePattern = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]*$`)
	markPattern    = lazyregexp.New(`^[A-Za-z0-9._/-]*$`)
)

// CheckEnv rejects entries that are not NAME=value, exceed MaxEnvValue, contain a NUL byte,
// repeat a name, or make the loader, a shell or a runtime run code. Errors omit values, which
// may be secrets.
func CheckEnv(env []string) error {
	seen := make(map[string]bool, len(env))
	for _, s := range env {
		name, _, ok := strings.Cut(s, "=")
		switch {
		case !ok || !envNamePattern.MatchString(name):
			return fleet.Errorf(fleet.Invalid, "environment: invalid variable name %.64q", name)
		case hasNUL(s):
			return fleet.Errorf(fleet.Invalid, "environment: the value of %.64s contains a NUL byte", name)
		case len(s) > MaxEnvValue:
			return fleet.Errorf(fleet.TooLarge, "environment: the value of %.64s has %d bytes, the limit is %d",
				name, len(s)-len(name)-1, MaxEnvValue-len(name)-1)
		case seen[name]:
			return fleet.Errorf(fleet.Invalid, "environment: %.64s is set twice", name)
		case isRefused(name):
			return fleet.Errorf(fleet.Invalid, "environment: %.64s may not be set, because it allows code injection", name)
		}
		seen[name] = true
	}
	return nil
}

func isRefused(name string) bool {
	return matches(refused, name) || matches(refusedAnyCase, strings.ToUpper(name))
}

func matches(patterns []string, name string) bool {
	for _, p := range patterns {
		if name == p {
			return true
		}
		if prefix, wild := strings.CutSuffix(p, "*"); wild && strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

func validMark(s string) bool { return len(s) <= 128 && markPattern.MatchString(s) }

func hasNUL(s string) bool { return strings.IndexByte(s, 0) >= 0 }

// reservedPrefixes lists the prefixes of variables that identify the command and host. Scripts rely on
// them, so commands cannot set them.
var reservedPrefixes = []string{"FLEET_", "SSM_", "AWS_SSM_"}

// CheckCommandEnv rejects variables that fail CheckEnv or have a reserved name. The
// error never includes a value.
func CheckCommandEnv(env []string) error {
	if err := CheckEnv(env); err != nil {
		return err
	}
	for _, s := range env {
		name, _, _ := strings.Cut(s, "=")
		for _, r := range reservedPrefixes {
			if strings.HasPrefix(strings.ToUpper(name), r) {
				return fleet.Errorf(fleet.Invalid, "environment: %.64s may not be set: names that begin with %s are reserved", name, r)
			}
		}
	}
	return nil
}
