package doctor

// This file checks the security policies that can block fleet on a hardened host.

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"

	"fleet/node/system/fapolicyd"
	"fleet/node/system/selinux"
	"fleet/node/system/service"
)

func (e *examination) checkSELinux() {
	if !selinux.Enforcing() {
		return
	}
	const text = "enforcing; the installed binary needs the correct SELinux context: restorecon /usr/bin/fleet"
	switch {
	case os.Geteuid() != 0 || selinux.HasModule():
		e.add("selinux", OK, text, "")
	case e.Running:
		e.add("selinux", Warning, "enforcing, and the policy module is not installed, so confined users cannot open sessions", selinux.ModuleHint)
	default:
		e.add("selinux", OK, text+"; the policy module for sessions is not installed: fleet join and fleet agent --service install it", "")
	}
}

// checkFapolicyd starts the installed binary, because the outcome depends on the site's own rules.
func (e *examination) checkFapolicyd(ctx context.Context) {
	var daemon fapolicyd.Host
	if !daemon.Running() {
		return
	}

	switch err := startUnprivileged(ctx, service.ProgramPath); {
	case err == nil:
		e.add("fapolicyd", OK, "it allows "+service.ProgramPath+" to run", "")
	case errors.Is(err, os.ErrNotExist):
		e.add("fapolicyd", OK, "it is running; fleet join adds the installed binary to "+fapolicyd.TrustFile, "")
	case errors.Is(err, syscall.EPERM):
		e.add("fapolicyd", Problem, "it blocks "+service.ProgramPath+", so SFTP fails and only root can run fleet", daemon.Remedy())
	default:
		e.add("fapolicyd", Skipped, "cannot check whether it allows fleet to run: "+err.Error(), "")
	}
}

// startUnprivileged runs "PROGRAM version" without root, which fapolicyd's default rules exempt.
func startUnprivileged(ctx context.Context, program string) error {
	const nobody = 65534
	cmd := exec.CommandContext(ctx, program, "version")
	cmd.Dir = "/"
	cmd.Env = []string{}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	return cmd.Run()
}
