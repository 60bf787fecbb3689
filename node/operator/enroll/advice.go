package enroll

import (
	"errors"
	"os"

	"fleet/node/fleet"
	"fleet/node/system/openssh"
)

const passphraseAdvice = "if your key has a passphrase, first run: ssh-add"

// loginAdvice says HOST instead of a name, so that hosts with the same failure are reported together.
var loginAdvice = map[openssh.Cause]string{
	openssh.OtherCause:       "ssh must work without a prompt; to see why it does not, run: ssh -v HOST",
	openssh.BadOption:        "correct the --ssh-option, or your ssh configuration",
	openssh.UnknownName:      "check the name; or use an IP address, or an alias from your ssh configuration",
	openssh.Unreachable:      "check that the host is up; if it is behind a jump host, add --ssh-option ProxyJump=JUMP",
	openssh.Refused:          "start sshd on the host; if it has another port, add --ssh-option Port=NUMBER",
	openssh.JumpCannotDial:   "the jump host cannot reach the host: check its name, that it is up, and that sshd runs",
	openssh.JumpLogin:        "a jump host must accept your key, because it never gets the ssh password; " + passphraseAdvice,
	openssh.UnknownHostKey:   "to trust the keys of new hosts, add --ssh-option StrictHostKeyChecking=accept-new",
	openssh.ChangedHostKey:   "if you know why the key changed, as after a reinstallation, remove the old one with: ssh-keygen -R HOST",
	openssh.UnprotectedKey:   "ssh ignores a key that others can read; restrict it with: chmod 600 FILE",
	openssh.TooManyKeys:      "your agent offers too many keys; add --ssh-option IdentitiesOnly=yes",
	openssh.KeyRejected:      "check the account, as in USER@HOST, and that it has your public key; " + passphraseAdvice,
	openssh.PasswordNeeded:   "to log in with a password, add --ask-pass; " + passphraseAdvice,
	openssh.PasswordRejected: "check the password, and the account, as in USER@HOST",
	openssh.OtherPrompt:      "fleet answers only a password prompt; log in yourself, and let it share that connection with ControlMaster",
}

// withAdvice adds what to do about an error of OpenRootShell.
func (h *host) withAdvice(err error) error {
	if login, ok := errors.AsType[*openssh.LoginError](err); ok {
		return fleet.Errorf(fleet.Unavailable, "%w", err).WithHint("%s", h.loginAdvice(login.Cause))
	}

	switch {
	case errors.Is(err, openssh.ErrPasswordNeeded):
		return fleet.Errorf(fleet.Denied, "%w", err).WithHint("add --ask-sudo%s", h.agentHint())
	case errors.Is(err, openssh.ErrSudo):
		return fleet.Errorf(fleet.Denied, "%w", err).
			WithHint(`sudoers must let the account run /bin/sh, and a hardened host may need "Defaults:USER !requiretty, !noexec"; or log in as root%s`, h.agentHint())
	case errors.Is(err, openssh.ErrPasswordWrong) && h.SudoPassword == "":
		return fleet.Errorf(fleet.Denied, "%w", err).WithHint("it does not take the ssh password, so add --ask-sudo")
	case errors.Is(err, openssh.ErrPasswordWrong):
		return fleet.Errorf(fleet.Denied, "%w", err).WithHint("check the password%s", h.agentHint())
	}
	return err
}

func (h *host) loginAdvice(cause openssh.Cause) string {
	if cause == openssh.UnknownName || cause == openssh.JumpCannotDial {
		if advice := FileAdvice(h.SSH.Host); advice != "" {
			return advice
		}
	}
	return loginAdvice[cause]
}

// FileAdvice explains how to name a file of hosts, if a destination that does not work is a file.
// Otherwise it returns "".
func FileAdvice(destination string) string {
	if info, err := os.Stat(destination); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return destination + " is a file: use --inventory FILE for an Ansible inventory, or @./FILE for a list of hosts"
}

// agentHint continues the hint for a failure of sudo, which may use pam_ssh_agent_auth.
func (h *host) agentHint() string {
	if h.SSH.ForwardAgent {
		return ""
	}
	return "; if sudo authenticates with your ssh agent, add --forward-agent"
}
