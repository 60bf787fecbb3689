// Package reboot makes "fleet reboot" judge a host's services by the same test as patching.
//
// The script of Fleet-Reboot looks once, and only for failed services. A released document cannot
// change, and every agent must be able to run it. So on a host with systemd, the script still asks for
// the reboot, but this package replaces its second half.
package reboot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/system/pkgtool"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// The times are the defaults of patching.
const (
	watchPeriod = 10 * time.Second
	startGrace  = 90 * time.Second
)

const noExitCode = -1

// Extend wraps the plugin that runs the script of Fleet-Reboot.
func Extend(plugins runcmd.Plugins) {
	if _, err := os.Stat("/run/systemd/system"); err != nil { // as sd_booted(3)
		return
	}

	tools := &pkgtool.Tools{Log: io.Discard}
	systemd := func(ctx context.Context, program string, args ...string) (string, error) {
		return tools.Read(ctx, append([]string{program}, args...)...)
	}
	plugins[runcmd.ActionShell] = plugin{next: plugins[runcmd.ActionShell], systemd: systemd, bootID: process.BootID}
}

// releasedScript returns the script of Fleet-Reboot for Linux.
var releasedScript = sync.OnceValue(func() []string {
	content, _, _ := document.Builtin(document.Reboot) // it is part of the binary, so it exists and parses
	d, err := document.Parse(content)
	if err != nil {
		return nil
	}
	return scriptOf(&d.Steps[0])
})

func scriptOf(s *document.Step) []string {
	lines, _ := document.Strings(s.Inputs["runCommand"])
	return lines
}

type plugin struct {
	next    runcmd.Plugin
	systemd service.Client
	bootID  func() (string, error)
}

// beforeReboot is what a step saves in its command's directory, which survives the reboot.
type beforeReboot struct {
	Boot                string
	Services, MayVanish []string
	Broken              []string // had failed or kept restarting, and so are not checked
}

// Run implements runcmd.Plugin.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	// Another account could change the saved file.
	if !t.Account.Own || !slices.Equal(scriptOf(t.Step), releasedScript()) {
		return p.next.Run(ctx, t)
	}

	boot, err := p.bootID()
	if err != nil {
		return failure(ctx, err)
	}
	before, err := p.loadOrRemember(ctx, t, boot)
	if err != nil {
		return failure(ctx, fmt.Errorf("cannot tell which services must return: %w", err))
	}
	if before.Boot == boot {
		return p.next.Run(ctx, t)
	}
	return p.verify(ctx, t, before)
}

// loadOrRemember returns what the step has saved. At its first run, it saves what is running now.
func (p plugin) loadOrRemember(ctx context.Context, t *runcmd.Task, boot string) (before beforeReboot, _ error) {
	name := fmt.Sprintf("services-%d.json", t.Number)
	content, err := t.Dir.ReadFile(name)
	if err == nil {
		return before, json.Unmarshal(content, &before)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return before, err
	}

	expected, looping, err := p.systemd.Expect(ctx, watchPeriod)
	if err != nil {
		return before, err
	}
	failed, err := p.systemd.FailedUnits(ctx)
	if err != nil {
		return before, err
	}

	before = beforeReboot{Boot: boot, Services: expected.Services, MayVanish: expected.MayVanish, Broken: slices.Concat(looping, failed)}
	content, err = json.Marshal(before)
	if err != nil {
		return before, err
	}
	return before, private.Replace(filepath.Join(t.DirPath, name), content, 0o600)
}

// verify ends the step after the reboot.
func (p plugin) verify(ctx context.Context, t *runcmd.Task, before beforeReboot) runcmd.Outcome {
	timeout, err := t.Step.Timeout()
	if err != nil {
		return failure(ctx, err)
	}
	booting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if booted := p.systemd.AwaitBoot(booting); !booted && ctx.Err() == nil {
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: noExitCode, Reason: fmt.Sprintf("still booting after %s", timeout)}
	}

	expected := service.Expectation{Services: before.Services, MayVanish: before.MayVanish, Period: watchPeriod, Grace: startGrace}
	problems, err := p.systemd.AwaitStable(ctx, expected)
	if err != nil {
		return failure(ctx, fmt.Errorf("rebooted, but cannot check the services: %w", err))
	}
	if len(before.Broken) > 0 {
		fmt.Fprintf(t.Stderr, "note: these were already failing before the reboot, so they are not checked: %s\n", fleet.FewOf(before.Broken))
	}
	if len(problems) == 0 {
		fmt.Fprintln(t.Stdout, "rebooted")
		return runcmd.Outcome{State: fleet.Success}
	}

	// The text and the exit code are those of the script.
	fmt.Fprintf(t.Stderr, "rebooted, but services that ran before have failed: %s\n", p.describe(ctx, problems))
	return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: "exit code 1"}
}

// describe lists the units that did not return, and points out those that nothing starts at boot.
func (p plugin) describe(ctx context.Context, problems []service.Problem) string {
	var texts []string
	for _, problem := range problems {
		unit, err := p.systemd.Show(ctx, "WantedBy,RequiredBy,TriggeredBy", problem.Name)
		hasNoStarter := err == nil && unit["WantedBy"]+unit["RequiredBy"]+unit["TriggeredBy"] == ""
		if problem.State == service.Dead && hasNoStarter {
			problem.State += ", not enabled"
		}
		texts = append(texts, problem.String())
	}
	return strings.Join(texts, ", ")
}

func failure(ctx context.Context, err error) runcmd.Outcome {
	if ctx.Err() != nil {
		return runcmd.StoppedOutcome(ctx, noExitCode)
	}
	return runcmd.Outcome{State: fleet.Failed, Code: noExitCode, Reason: err.Error()}
}
