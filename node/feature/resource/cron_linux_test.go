package resource

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/spec/crontab"
)

// The host has a correct file for the job, and the program "backup" outside cron's PATH. The lab's
// TestResourceVerdicts compares the main cases with the real cron.
func TestCronObstacles(t *testing.T) {
	const debian, ubuntu = `/usr/sbin/cron\0-f\0`, `/usr/sbin/cron\0-f\0-P\0`
	service := func(name string) *document.Step {
		return &document.Step{Action: document.ActionService, Inputs: rigInputs{"name": name}}
	}
	installation := &document.Step{Action: document.ActionPackage}

	for name, c := range map[string]struct {
		daemon, root, command, variable, user string
		later                                 *document.Step
		failure, remark                       string
	}{
		"healthy":                   {daemon: debian, command: "ls"},
		"stopped":                   {command: "ls", later: service("nginx"), failure: "not running"},
		"only a job is left":        {daemon: `/usr/sbin/CRON\0-f\0`, command: "ls", failure: "not running"},
		"only in a container":       {daemon: debian, root: "/usr", command: "ls", failure: "not running"},
		"a later step starts it":    {command: "ls", later: service("cron")},
		"outside PATH":              {daemon: debian, command: "backup", later: installation, failure: "not in cron's PATH"},
		"in the job's PATH":         {daemon: debian, command: "ls", variable: "PATH=/opt:/bin"},
		"outside the job's PATH":    {daemon: debian, command: "ls", variable: "PATH=/nowhere", failure: "not in cron's PATH"},
		"the PATH is inherited":     {daemon: ubuntu, command: "backup"},
		"missing":                   {daemon: debian, command: "/nowhere/backup", failure: "missing"},
		"not executable":            {daemon: debian, command: "/etc/passwd", failure: "not executable"},
		"a later step may install":  {daemon: debian, command: "/nowhere/backup", later: installation, remark: "missing"},
		"only for root":             {daemon: debian, command: "DIR/private", user: "temp", failure: "not executable"},
		"locked account":            {daemon: debian, command: "ls", user: "gone", failure: "locked"},
		"account that expires soon": {daemon: debian, command: "ls", user: "temp"},
	} {
		r := newFileRig(t)
		r.programs(map[string]string{"backup": ""})
		r.system.proc, r.system.accounts.Dir, r.system.services.SystemdDir = r.path("proc"), r.dir, r.path("none")
		r.sh(fmt.Sprintf(`mkdir -p proc/7; echo cron >proc/7/comm; printf '%s' >proc/7/cmdline; ln -s %s/ proc/7/root
			printf 'gone:!:1:::::1:\ntemp:*:1:::::99999:\n' >shadow
			echo temp:x:71:71::: >passwd; install -m 700 /dev/null private`, c.daemon, c.root))

		var stderr bytes.Buffer
		own := &document.Step{Name: "job", Action: document.ActionCron}
		s := &converge.Step{Task: &runcmd.Task{Step: own, Stderr: &stderr}}
		if c.later != nil {
			s.Siblings.Steps = []*document.Step{own, c.later}
		}

		job := crontab.Job{User: c.user, Command: strings.Replace(c.command, "DIR", r.dir, 1), Environment: []string{c.variable}}

		err := r.part().checkJobRuns(t.Context(), s, job)

		if (err == nil) != (c.failure == "") || !strings.Contains(fmt.Sprint(err), c.failure) {
			t.Errorf("%s: got the error %v, want %q", name, err, c.failure)
		}
		if got := stderr.String(); (got == "") != (c.remark == "") || !strings.Contains(got, c.remark) {
			t.Errorf("%s: got the remark %q, want %q", name, got, c.remark)
		}
	}
}
