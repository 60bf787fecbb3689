package openssh

// This file finds out why ssh did not log in. ssh exits with 255 for every cause, so only its
// messages tell them apart. They are not translated, and have been stable for many releases.

import (
	"strings"

	"fleet/node/lib/lazyregexp"
)

// A Cause is the reason for a failed login.
type Cause int

// The causes.
const (
	OtherCause     Cause = iota
	BadOption            // ssh rejected its arguments or configuration
	UnknownName          // of the host or a jump host
	Unreachable          // no route, or no response
	Refused              // nothing listens on the port
	JumpCannotDial       // the jump host cannot connect to the host
	JumpLogin            // the login on a jump host failed
	UnknownHostKey
	ChangedHostKey
	UnprotectedKey // ssh ignored a key that other users can read
	TooManyKeys
	KeyRejected    // and the host takes no password
	PasswordNeeded // no key worked, and there was no password to try
	PasswordRejected
	OtherPrompt // such as one for a second factor
)

// A LoginError reports that ssh did not log in.
type LoginError struct {
	Cause  Cause
	Reason string // without the banners of jump hosts, unless the cause is OtherCause
}

func (e *LoginError) Error() string { return "cannot log in: " + e.Reason }

// causePatterns match a line of ssh's output. A more specific one precedes the general message that
// ssh prints after it.
var causePatterns = []struct {
	cause Cause
	line  lazyregexp.Regexp
}{
	{BadOption, lazyregexp.New(`(?m)^.* line \d+: (Bad configuration option|no argument after|unsupported option).*`)},
	{UnknownName, lazyregexp.New(`(?m)^ssh: Could not resolve hostname .*`)},
	{Refused, lazyregexp.New(`(?m)^ssh: connect to host .*: Connection refused`)},
	{Unreachable, lazyregexp.New(`(?m)^ssh: connect to host .*`)},
	{JumpCannotDial, lazyregexp.New(`(?m)^channel \d+: open failed: .*`)},
	{Unreachable, lazyregexp.New(`(?m)^Connection timed out during banner exchange`)},
	{ChangedHostKey, lazyregexp.New(`(?m)^(\S+ h|H)ost key for \S+ has changed`)},
	{UnknownHostKey, lazyregexp.New(`(?m)^Host key verification failed`)},
	{UnprotectedKey, lazyregexp.New(`(?m)^Permissions \d+ for .* are too open`)},
	{TooManyKeys, lazyregexp.New(`Too many authentication failures`)},
	{PasswordNeeded, lazyregexp.New(`(?m)^(\S+: )?Permission denied \(.*(password|keyboard-interactive).*\)`)},
	{KeyRejected, lazyregexp.New(`(?m)^(\S+: )?Permission denied \(.*\)`)},
}

// proxyEnded matches what ssh prints if its ProxyJump or ProxyCommand exits before the login.
var proxyEnded = lazyregexp.New(`(?m)^(kex|ssh)_exchange_identification: |by UNKNOWN port 65535`)

// explainLogin returns the error for the output of an ssh that has exited without logging in.
func explainLogin(output string) *LoginError {
	for _, pattern := range causePatterns {
		line := pattern.line.FindString(output)
		if line == "" {
			continue
		}

		cause := pattern.cause
		if denied := cause == PasswordNeeded || cause == KeyRejected; denied && proxyEnded.MatchString(output) {
			cause = JumpLogin
		}
		return &LoginError{Cause: cause, Reason: strings.TrimSpace(line)}
	}
	return &LoginError{Cause: OtherCause, Reason: closedError{output}.Error()}
}
