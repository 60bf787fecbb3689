package resource

// A correct file is not enough for a cron job to run. This file looks for the obstacles that cron only
// logs or mails.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/spec/actions"
	"fleet/node/spec/crontab"
)

// checkJobRuns fails if cron would not run a job whose file is in place.
func (p *Part) checkJobRuns(ctx context.Context, s *converge.Step, job crontab.Job) error {
	daemon := findCron(p.proc)
	if daemon == nil && !hasLaterStep(s, managesCron) && !p.cronStartsSoon(ctx, s) {
		return reportObstacle(s, "cron is not running; start it with a fleet:service step", isScript)
	}

	expired, err := p.accounts.Expired(job.User)
	if err != nil {
		return err
	}
	if expired {
		mayUnlock := func(later *document.Step) bool { return isScript(later) || later.Action == document.ActionUser }
		return reportObstacle(s, "the account is locked or has expired, so cron does not run its jobs", mayUnlock)
	}

	uid, err := p.accounts.LookUpID(ctx, s, "passwd", job.User)
	if err != nil {
		return err
	}
	return p.checkProgram(s, job, uid, daemon)
}

// checkProgram fails if the daemon with these arguments could not start the job's program as a user.
func (p *Part) checkProgram(s *converge.Step, job crontab.Job, uid int, daemon []string) error {
	program := job.Program()
	mayInstall := func(later *document.Step) bool {
		writesFile := later.Action == document.ActionFile && filepath.Base(fmt.Sprint(later.Inputs["path"])) == filepath.Base(program)
		return isScript(later) || writesFile || later.Action == document.ActionPackage || later.Action == document.ActionTree
	}
	if filepath.IsAbs(program) {
		if mayExecute(uid, program) {
			return nil
		}
		return reportObstacle(s, program+" is missing, or not executable for that user", mayInstall)
	}

	path, known := pathOfJob(job, daemon)
	mayBeIn := func(dir string) bool { return !filepath.IsAbs(dir) || mayExecute(uid, filepath.Join(dir, program)) }
	if program == "" || !known || slices.ContainsFunc(filepath.SplitList(path), mayBeIn) {
		return nil
	}

	obstacle := fmt.Sprintf("%s is not in cron's PATH, %s; write its full path, or set PATH in environment", program, path)
	if p.host.LookPath(program) != "" { // it is installed already, in another directory
		return reportObstacle(s, obstacle, nil)
	}
	return reportObstacle(s, obstacle, mayInstall)
}

// reportObstacle fails the step. If a later step may help, it only remarks on the obstacle, because a
// failure can end the document. A check reports drift, because an earlier step may be about to help.
func reportObstacle(s *converge.Step, obstacle string, mayHelp func(*document.Step) bool) error {
	if !s.Check && mayHelp != nil && hasLaterStep(s, mayHelp) {
		s.Remark("%s", obstacle)
		return nil
	}
	return s.Change(obstacle, func() error { return errors.New(obstacle) })
}

// hasLaterStep searches the steps of the document after s. It finds s by name, because s can be an item.
func hasLaterStep(s *converge.Step, matches func(*document.Step) bool) bool {
	i := slices.IndexFunc(s.Siblings.Steps, func(other *document.Step) bool { return other.Name == s.Step.Name })
	return slices.ContainsFunc(s.Siblings.Steps[i+1:], matches)
}

// isScript reports whether a step can do anything, because it is no resource.
func isScript(step *document.Step) bool { return !actions.All[step.Action].Resource }

// managesCron reports whether a step decides whether cron runs.
func managesCron(step *document.Step) bool {
	items, _ := step.Items() // that step reports the error
	return step.Action == document.ActionService && slices.ContainsFunc(items, func(item *document.Step) bool {
		name := strings.TrimSuffix(fmt.Sprint(item.Inputs["name"]), ".service")
		return name == "cron" || name == "crond" || name == "cronie"
	})
}

// cronStartsSoon reports whether systemd is about to start cron, as during a boot.
func (p *Part) cronStartsSoon(ctx context.Context, s *converge.Step) bool {
	if !p.services.SystemdRuns() {
		return false
	}
	jobs, err := s.Read(ctx, "systemctl", "list-jobs", "--no-legend", "--", "cron.service", "crond.service")
	return err == nil && strings.Contains(jobs, "start") // after an error, all that is known is that cron does not run
}

// findCron returns the arguments of this host's cron daemon, or nil if it is not running.
func findCron(proc string) []string {
	ownRoot, err := os.Stat("/")
	if err != nil {
		return nil
	}
	argumentsOf := func(pid string) []string {
		name, _ := os.ReadFile(filepath.Join(proc, pid, "comm")) // the process may have ended
		if string(name) != "cron\n" && string(name) != "crond\n" {
			return nil
		}
		if root, err := os.Stat(filepath.Join(proc, pid, "root")); err == nil && !os.SameFile(root, ownRoot) {
			return nil // it belongs to a container
		}

		// A child that waits for a job has its name in capitals, and outlives the daemon. A zombie has no arguments.
		line, _ := os.ReadFile(filepath.Join(proc, pid, "cmdline"))
		args := strings.Split(string(line), "\x00")
		if args[0] == "" || strings.Contains(args[0], "CRON") {
			return nil
		}
		return args
	}

	// The file with its process ID usually saves a search.
	pid, _ := os.ReadFile("/run/crond.pid")
	if args := argumentsOf(strings.TrimSpace(string(pid))); args != nil {
		return args
	}
	processes, _ := filepath.Glob(filepath.Join(proc, "[0-9]*")) // the pattern is valid
	for _, dir := range processes {
		if args := argumentsOf(filepath.Base(dir)); args != nil {
			return args
		}
	}
	return nil
}

// pathOfJob returns the PATH that a daemon with these arguments gives to a job.
func pathOfJob(job crontab.Job, daemon []string) (path string, known bool) {
	if path, set := job.Variable("PATH"); set {
		return path, true
	}

	// With -P, as on Ubuntu, jobs inherit a PATH from the daemon and from PAM.
	inherits := slices.ContainsFunc(daemon, func(arg string) bool { return strings.HasPrefix(arg, "-") && strings.Contains(arg, "P") })
	switch {
	case daemon == nil || inherits:
		return "", false
	case filepath.Base(daemon[0]) == "crond": // some versions of cronie have the last two
		return "/usr/bin:/bin:/usr/sbin:/sbin", true
	}
	return "/usr/bin:/bin", true
}

// mayExecute is false if a user certainly cannot execute a file. On NFS, root may be unable to tell.
func mayExecute(uid int, path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}

	executeBits := fs.FileMode(0o011) // the user may be in the file's group
	if uid == 0 || uid == int(info.Sys().(*syscall.Stat_t).Uid) {
		executeBits = 0o111
	}
	return info.Mode().IsRegular() && info.Mode()&executeBits != 0
}
