package runcmd

// This file starts the processes of a document's step. A process normally runs under a keeper: a
// separate process that saves its output and exit status in a directory (Spec.Kept), so that it can
// outlive the agent. After a restart, the agent runs the step again, finds that directory, and
// reattaches to the process. An attended step serves a connected client, and has no keeper.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// starter returns the function that starts a step's processes. Each process is journaled
// before it runs and marked, so that leftovers can be found after a crash. Keeper directories
// are created in keeperDir; if it is empty, processes have no keeper. *detached is set if a process
// outlives this agent.
func (r *Runner) starter(k journal.Key, j *job, keeperDir string, attended bool, detached *bool) process.Starter {
	keepers := &keeperDirs{parent: keeperDir, unnamed: map[string]int{}}
	return func(ctx context.Context, spec process.Spec) (process.Exit, error) {
		reattached := false // an earlier agent started this process
		if keeperDir == "" {
			spec.Kept = ""
		} else {
			spec.Kept = keepers.next(&spec)
			spec.KeptOutput = r.streamCap()
			_, err := os.Lstat(spec.Kept)
			reattached = err == nil
		}

		env, _, err := document.OpenSecrets(spec.Env, func(name string, version uint32) (string, error) {
			value, err := r.receiveSecret(ctx, j, name, version)
			if reattached { // the process has its environment, and the secret is only needed to mask later steps
				return "", nil
			}
			return value, err
		})
		if err != nil {
			return process.Exit{}, err
		}
		spec.Env = env
		if !reattached {
			if err := r.addInput(ctx, j, &spec); err != nil {
				return process.Exit{}, err
			}
		}

		spec.Mark = fmt.Sprintf("%s/%s/%d", r.cfg.Self, k.Command, k.Attempt)
		spec.Cgroups = r.cfg.Cgroups
		spec.SpareDaemons = attended
		spec.Limits.Tasks = r.cfg.Limits.Tasks
		spec.Limits.Memory = r.cfg.Limits.Memory
		spec.Limits.CPU = r.cfg.Limits.CPU
		if !j.account.Own {
			spec.User = j.account.Name
		}

		spec.Spawned = r.spawnHook(k, j, spec.Spawned)

		if keeperDir == "" {
			return r.cfg.Starter(ctx, spec)
		}

		exit, err := j.masking.runKept(ctx, r.cfg.Starter, spec)
		if errors.Is(err, process.ErrDetached) {
			*detached = true
			_ = os.Remove(keeperDir) // succeeds only if empty, which means that the step never started
		}
		return exit, err
	}
}

// spawnHook returns a Spec.Spawned that records a process, and then calls the plugin's own hook,
// which may be nil.
func (r *Runner) spawnHook(k journal.Key, j *job, plugin func(process.Identity) error) func(process.Identity) error {
	return func(id process.Identity) error {
		err := r.recordProcess(k, j, journal.Spawned{PID: id.PID, Start: id.Start, Boot: id.Boot, Mark: id.Mark})
		if err != nil {
			if r.cancelOf(k) != nil {
				r.stop(k) // cancel now, so that the step is reported as canceled rather than failed
			}
			r.stopIfJournalFailed(err)
			return err
		}

		if plugin == nil {
			return nil
		}
		return plugin(id)
	}
}

// keeperDirs assigns directories to the keepers of one step's processes.
type keeperDirs struct {
	parent  string
	unnamed map[string]int // unnamed processes so far, by directory prefix
}

// next returns the directory for a process. Unless Spec.Kept names it, it is numbered in start
// order, so that a resumed step finds the same directories again.
func (d *keeperDirs) next(spec *process.Spec) string {
	name := spec.Kept
	if name == "" {
		prefix := keptPrefix(spec.Env)
		name = prefix + strconv.Itoa(d.unnamed[prefix])
		d.unnamed[prefix]++
	}
	return filepath.Join(d.parent, name)
}

func (r *Runner) secret(ctx context.Context, name string, version uint32) (string, error) {
	if r.cfg.Secret == nil {
		return "", fleet.Errorf(fleet.Unavailable, "secrets are not available on this host")
	}
	return r.cfg.Secret(ctx, name, version)
}
