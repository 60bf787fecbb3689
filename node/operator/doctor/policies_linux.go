package doctor

// This file checks the security policies that can block fleet on a hardened host.

import (
	"context"
	"os"

	"fleet/node/system/fapolicyd"
	"fleet/node/system/process"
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

	const cannotExecute, notFound = 126, 127 // the shell's exit codes
	switch exit, err := startUnprivileged(ctx, service.ProgramPath); {
	case err != nil:
		e.add("fapolicyd", Skipped, "cannot check whether it allows fleet to run: "+err.Error(), "")
	case exit.Signal == 0 && exit.Code == 0:
		e.add("fapolicyd", OK, "it allows "+service.ProgramPath+" to run", "")
	case exit.Code == notFound:
		e.add("fapolicyd", OK, "it is running; fleet join adds the installed binary to "+fapolicyd.TrustFile, "")
	case exit.Code == cannotExecute:
		e.add("fapolicyd", Problem, "it blocks "+service.ProgramPath+", so SFTP fails and only root can run fleet", daemon.Remedy())
	default:
		e.add("fapolicyd", Skipped, `cannot check whether it allows fleet to run: "fleet version" failed`, "")
	}
}

// startUnprivileged runs "PROGRAM version" without root, which fapolicyd's default rules exempt.
func startUnprivileged(ctx context.Context, program string) (process.Exit, error) {
	spec := process.Spec{Args: []string{"/bin/sh", "-c", `exec "$0" version`, program}}
	if os.Geteuid() == 0 {
		spec.User = "nobody"
	}
	return process.Run(ctx, spec)
}
