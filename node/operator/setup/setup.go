// Package setup sets up and removes fleet on the local host: its name and address,
// its configuration file and its service. Each change is planned first, so that
// a front end can refuse it or ask for confirmation before anything is modified.
package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

const (
	// ReadyTimeout is the usual time limit for a started agent to become ready.
	ReadyTimeout = 60 * time.Second

	readyPoll = 200 * time.Millisecond
	downTime  = 5 * time.Second // how long a started service may be down before it counts as failed
	failLines = 15              // log lines to show if the agent does not become ready
)

// Plan is a checked installation of the service. Make it before the host is enrolled.
type Plan struct {
	Manager service.Manager
	Spec    service.Spec
	socket  string
	content []byte // configuration file to write; nil for none
	running bool   // the service is already running
}

// PlanService checks that the service can be installed and will run with cfg.
func PlanService(ctx context.Context, manager service.Manager, spec service.Spec, cfg *config.Config) (*Plan, error) {
	content, err := configToWrite(spec.Config, cfg)
	if err != nil {
		return nil, err
	}
	if err := manager.Check(ctx, spec); err != nil {
		return nil, err
	}

	status, err := manager.Status(ctx)
	if err != nil {
		return nil, err
	}
	if other := dataDirOf(status); other != "" && filepath.Clean(other) != filepath.Clean(cfg.DataDir) {
		if _, err := os.Stat(filepath.Join(other, "FORMAT")); !errors.Is(err, fs.ErrNotExist) { // a host is enrolled there
			return nil, fleet.Errorf(fleet.Conflict, "this host's fleet service uses another data directory: %s (configured by %s)", other, status.Config).
				WithHint("a host has only one service: run a second agent with --foreground, or remove the first with: fleet uninstall")
		}
	}

	return &Plan{Manager: manager, Spec: spec, socket: cfg.Socket, content: content, running: status.Running}, nil
}

// dataDirOf returns the service's data directory, or "" if fleet has no usable service.
func dataDirOf(status service.Status) string {
	if status.Installed && !status.Foreign {
		if cfg, err := config.Load(config.Sources{File: status.Config}); err == nil {
			return cfg.DataDir
		}
	}
	return ""
}

// configToWrite returns the configuration file content that makes the service match cfg, or
// nil if none is needed. An existing file is never modified; it is an error if it conflicts
// with cfg.
func configToWrite(file string, cfg *config.Config) ([]byte, error) {
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		return cfg.EncodeChanges(), nil
	}

	existing, err := config.Load(config.Sources{File: file, FileRequired: true})
	if err != nil {
		return nil, err
	}
	differences := cfg.Differences(existing)
	if len(differences) == 0 {
		return nil, nil
	}

	var lines []string
	for _, d := range differences {
		where := "by default"
		if d.OtherDeclares {
			where = "in the file"
		}
		lines = append(lines, fmt.Sprintf("%s is %q from %s, but %q %s", d.Key, d.Mine, d.Source, d.Other, where))
	}
	return nil, fleet.Errorf(fleet.Conflict, "the service's configuration file %s conflicts with this command line:\n%s", file, strings.Join(lines, "\n")).
		WithHint("edit the file (fleet does not modify it), or omit the conflicting settings")
}

// Apply installs and starts the service and returns how long the agent took to become
// ready. If it is not ready within timeout, log holds the last lines of its log.
func (p *Plan) Apply(ctx context.Context, timeout time.Duration) (took time.Duration, log []string, err error) {
	restart, logs := p.Manager.Commands()
	setupError := func(what string, err error) error {
		return fleet.Errorf(fleet.KindOf(err), "the host is enrolled, but %s: %w", what, err).
			WithHint("fix the problem, then run: fleet agent --service")
	}

	if p.content != nil {
		if err := writeConfig(p.Spec.Config, p.content); err != nil {
			return 0, nil, setupError("its configuration was not written", err)
		}
	}
	if err := p.Manager.Install(ctx, p.Spec); err != nil {
		return 0, nil, setupError("the service was not installed", err)
	}

	start := p.Manager.Start
	if p.running {
		start = p.Manager.Restart
	} else if p.runsOutsideService(ctx) {
		return 0, nil, setupError("the service was not started",
			fleet.Errorf(fleet.Conflict, "an agent is running outside the service, and must be stopped first"))
	}
	began := time.Now()
	before, err := p.Manager.Status(ctx)
	if err == nil {
		err = start(ctx)
	}
	if err != nil {
		return 0, nil, setupError("the service was not started", err)
	}

	if err := p.awaitReady(ctx, timeout, before.Restarts); err != nil {
		// Read the log even if the wait was interrupted.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		log, _ = p.Manager.Logs(ctx, failLines) // the hint says where the log is
		return 0, log, fleet.Errorf(fleet.KindOf(err), "the host is enrolled and its service is installed, but %w", err).
			WithHint("see the full log with: %s; after fixing the problem, run %s, then fleet status", logs, restart)
	}
	return time.Since(began), nil, nil
}

// writeConfig atomically creates the configuration file.
func writeConfig(path string, b []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if path == config.DefaultFile { // on Windows, a new directory there is open to all users
		if err := private.Restrict(filepath.Dir(path)); err != nil {
			return err
		}
	}
	return private.Replace(path, b, 0o644)
}

// awaitReady waits until the agent has reached a voter. It fails after timeout, or earlier if
// the service manager reports that the agent does not stay running. restartsBefore is the
// manager's count of restarts from before the service was started.
func (p *Plan) awaitReady(ctx context.Context, timeout time.Duration, restartsBefore int) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	local := client.OpenLocal(p.socket)
	var answered bool
	lastUp := time.Now() // the service is briefly down during a restart
	for {
		// During a restart, the previous agent responds until it has stopped. So ask the manager
		// first: once it reports the service as running, a response is from the new agent.
		unit, managerErr := p.Manager.Status(ctx)
		stillStopping := p.running && managerErr == nil && !unit.Running

		agent, agentErr := local.Status(ctx)
		agentResponds := agentErr == nil && !stillStopping
		if agentResponds {
			if agent.QuorumReachable {
				return nil
			}
			answered = true
		}
		if agentErr == nil {
			lastUp = time.Now()
		}

		// An agent that does not respond is still starting, or has crashed. The manager can tell which.
		if agentErr != nil && managerErr == nil {
			if unit.Running || unit.Queued {
				lastUp = time.Now()
			}

			// Starting the service can reset the count, so any new value but zero shows a restart.
			restarted := unit.Restarts > 0 && unit.Restarts != restartsBefore
			if restarted || time.Since(lastUp) > downTime {
				return errNotRunning(unit.State, unit.Result)
			}
		}

		if !sleep.For(ctx, readyPoll) {
			break
		}
	}

	if answered {
		return fleet.Errorf(fleet.NoQuorum, "no voter responded within %s; the agent keeps trying", operator.Duration(timeout))
	}
	return fleet.Errorf(fleet.Unavailable, "its agent did not respond at %s within %s", p.socket, operator.Duration(timeout))
}

// errNotRunning reports the state and last result that the service manager gives for the agent.
func errNotRunning(state, result string) error {
	detail := cmp.Or(state, "not running")
	if result != "" && result != "success" {
		detail += ", " + result
	}
	return fleet.Errorf(fleet.Unavailable, "its agent does not stay running (%s)", detail)
}

// Restarts reports whether Apply replaces a running agent.
func (p *Plan) Restarts() bool { return p.running }

// runsOutsideService reports whether an agent responds although the service is not running. The
// service's own agent could not start beside it, and its responses would be taken for success.
func (p *Plan) runsOutsideService(ctx context.Context) bool {
	if _, err := client.OpenLocal(p.socket).Status(ctx); err != nil {
		return false
	}
	unit, err := p.Manager.Status(ctx)
	return err == nil && !unit.Running && !unit.Queued
}
