package openssh

import (
	"strings"
	"testing"
)

const (
	banner      = "AUTHORIZED USE ONLY\r\n"
	jumpIsGone  = "kex_exchange_identification: Connection closed by remote host\r\nConnection closed by UNKNOWN port 65535\r\n"
	keyIsDenied = "ann@web1: Permission denied (publickey).\r\n"
)

// The lab's TestSSHAdvice gets most of these messages from the real ssh.
var loginFailures = map[string]Cause{
	"command-line: line 0: Bad configuration option: colour\r\n":                                                 BadOption,
	"ssh: Could not resolve hostname web1: Name or service not known\r\n":                                        UnknownName,
	"ssh: connect to host web1 port 22: No route to host\r\n":                                                    Unreachable,
	"ssh: connect to host web1 port 22: Connection refused\r\n":                                                  Refused,
	"channel 0: open failed: connect failed: Connection refused\r\n" + jumpIsGone:                                JumpCannotDial,
	"ann@jump: Permission denied (publickey,password).\r\n" + jumpIsGone:                                         JumpLogin,
	"Host key verification failed.\r\n":                                                                          UnknownHostKey,
	"Host key for web1 has changed and you have requested strict checking.\r\nHost key verification failed.\r\n": ChangedHostKey,
	"Permissions 0644 for 'id_ed25519' are too open.\r\n" + keyIsDenied:                                          UnprotectedKey,
	"Received disconnect from 192.0.2.1 port 22:2: Too many authentication failures\r\n":                         TooManyKeys,
	keyIsDenied: KeyRejected,
	"ann@web1: Permission denied (publickey,password).\r\n": PasswordNeeded,
}

func TestCauseOfAFailedLogin(t *testing.T) {
	for output, want := range loginFailures {
		got := explainLogin(banner + output)
		if got.Cause != want || strings.Contains(got.Reason, "AUTHORIZED") {
			t.Errorf("%q: got %+v, want the cause %d and no banner", output, got, want)
		}
	}
}

func FuzzExplainLogin(f *testing.F) {
	for output := range loginFailures {
		f.Add(output)
	}
	f.Fuzz(func(t *testing.T, output string) {
		if got := explainLogin(output); got.Reason == "" || (got.Cause != OtherCause && !strings.Contains(output, got.Reason)) {
			t.Errorf("the reason %q is not from the output", got.Reason)
		}
	})
}
