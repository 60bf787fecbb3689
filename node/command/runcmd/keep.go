package runcmd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/wire"
	"fleet/node/system/process"
)

// This file lets a command outlive the agent. Each process of a step runs under a keeper: a separate
// process that saves its output and exit status to files (node/system/process). The next agent
// skips the steps that have finished, and reattaches to the keepers of the current one.
//
// The directory is named after the command and the boot ID, because no process survives a reboot.
// During the third step, it can contain:
//
//	progress    the results of steps 0 and 1
//	2/          shows that step 2 has started
//	2/0/        the keeper of the step's first process
//	2/s0/       the keeper of its first process that uses secrets
//	2/n-NAME/   the keeper of a named script

const progressVersion = 1

// progress is the saved state of a running command.
type progress struct {
	Version uint8        `msgpack:"v"`
	Steps   []StepDetail `msgpack:"s"` // finished steps
	Exits   []bool       `msgpack:"x"` // Outcome.exits of each finished step

	// Unsupported has Outcome.Unsupported of each finished step. Releases before 0.5.0 do not save it.
	Unsupported []string `msgpack:"u,omitempty"`

	// The same for Outcome.ReasonCodes and Outcome.Patch, from release 0.6.0.
	Coded []codedStep `msgpack:"c,omitempty"`

	Masking *maskingHistory `msgpack:"m,omitempty"`

	// Set when a step requests a reboot; see restart.go.
	Again    *StepDetail `msgpack:"a,omitempty"` // partial result of the step, which will run again
	Restarts int         `msgpack:"r,omitempty"` // reboots requested by this command
	Boot     string      `msgpack:"b,omitempty"` // boot ID at the time of the request
}

type codedStep struct {
	ReasonCodes []fleet.ReasonCode `msgpack:"c,omitempty"`
	Patch       *fleet.PatchRemark `msgpack:"p,omitempty"`
}

func newProgress(details []StepDetail, outcomes []Outcome) *progress {
	p := &progress{Version: progressVersion, Steps: details}
	for _, o := range outcomes {
		p.Exits = append(p.Exits, o.exits)
		p.Unsupported = append(p.Unsupported, o.Unsupported)
		p.Coded = append(p.Coded, codedStep{o.ReasonCodes, o.Patch})
	}
	return p
}

// valid reports whether saved progress is consistent, and in the format of this release.
func (p *progress) valid() bool { return p.Version == progressVersion && len(p.Exits) == len(p.Steps) }

func (p *progress) outcomes() []Outcome {
	all := make([]Outcome, len(p.Steps))
	for i, s := range p.Steps {
		all[i] = Outcome{State: s.State, Skipped: s.Skipped, Code: s.Code, Reason: s.Reason, exits: p.Exits[i]}
		if i < len(p.Unsupported) {
			all[i].Unsupported = p.Unsupported[i]
		}
		if i < len(p.Coded) {
			all[i].ReasonCodes, all[i].Patch = p.Coded[i].ReasonCodes, p.Coded[i].Patch
		}
	}
	return all
}

// progressDirName returns the name of a command's progress directory, or "" if commands cannot
// outlive the agent.
func (r *Runner) progressDirName(k journal.Key) string {
	boot, err := r.cfg.Boot()
	if !r.cfg.Outlive || err != nil || boot == "" {
		return ""
	}
	return dirName(k) + "." + boot
}

// secretPrefix distinguishes the directories of processes that use secrets. The first release
// runs those without a keeper: if it recognized the directory after a rollback, it would
// resume the step and run it a second time.
const secretPrefix = "s"

// namedPrefix starts the directories of Task.RunScript.
const namedPrefix = "n-"

// keptPrefix returns the prefix of the directory for a process with this environment.
func keptPrefix(env []string) string {
	// Only the presence of secrets matters, so none is fetched.
	blank := func(string, uint32) (string, error) { return "", nil }
	if _, usesSecrets, _ := document.OpenSecrets(env, blank); usesSecrets {
		return secretPrefix
	}
	return ""
}

// loadProgress reads the progress of a command started by an earlier agent. It returns false
// if the command cannot be resumed: the host rebooted unexpectedly, or the agent died during a
// step that had no keeper.
func (r *Runner) loadProgress(k journal.Key) (*progress, bool) {
	if p, ok := r.loadRebootProgress(k); ok {
		return p, true
	}

	name := r.progressDirName(k)
	if name == "" || !r.exists(name) {
		return nil, false
	}

	// The file does not exist until the first step has ended.
	p := &progress{Version: progressVersion}
	b, err := r.dir.ReadFile(filepath.Join(name, "progress"))
	if err == nil {
		p = new(progress)
		err = wire.Unmarshal(b, p)
	}
	unreadable := err != nil && !errors.Is(err, fs.ErrNotExist)
	if unreadable || !p.valid() {
		r.cfg.Logger.Warn("failed to read saved command progress", "command", k.Command, "err", err)
		return nil, false
	}

	// Without a keeper, it is unknown how far a started step got, and it must not run twice.
	currentStep := filepath.Join(name, strconv.Itoa(len(p.Steps)))
	if r.exists(currentStep) && !r.hasKeeper(currentStep) {
		return nil, false
	}

	r.pinOutput(p.Steps...)
	return p, true
}

// exists reports whether the work directory has an entry with this name.
func (r *Runner) exists(name string) bool {
	_, err := r.dir.Lstat(name)
	return err == nil
}

// hasKeeper reports whether the step with this directory started a process under a keeper.
func (r *Runner) hasKeeper(step string) bool {
	if r.exists(filepath.Join(step, "0")) || r.exists(filepath.Join(step, secretPrefix+"0")) {
		return true
	}
	named, _ := fs.Glob(r.dir.FS(), filepath.ToSlash(step)+"/"+namedPrefix+"*") //nolint:errcheck // the pattern is valid
	return len(named) > 0
}

// pinOutput keeps the output that an earlier agent stored for steps from being evicted.
func (r *Runner) pinOutput(steps ...StepDetail) {
	detail := Detail{Steps: steps}
	for _, digest := range detail.Blobs() {
		r.cfg.Blobs.Pin(digest)
	}
}

// beginStep records that a step has started, so that it never starts again. It returns the
// directory for the step's keepers and the original start time.
func (r *Runner) beginStep(k journal.Key, i int) (dir string, at time.Time, err error) {
	at = r.cfg.Now()
	name := r.progressDirName(k)
	if name == "" {
		return "", at, nil
	}

	step := filepath.Join(name, strconv.Itoa(i))
	dir = filepath.Join(r.cfg.Dir, step)
	if err := r.dir.Mkdir(step, 0o700); !errors.Is(err, fs.ErrExist) {
		return dir, at, err
	}

	// An earlier agent began the step.
	info, err := r.dir.Stat(step)
	if err != nil {
		return dir, at, err
	}
	return dir, info.ModTime(), nil
}

// endStep saves the results of the steps so far.
func (r *Runner) endStep(k journal.Key, p *progress) error {
	name := r.progressDirName(k)
	if name == "" {
		return nil
	}

	file := filepath.Join(name, "progress")
	if err := r.dir.WriteFile(file+".new", wire.MustMarshal(p), 0o600); err != nil {
		return err
	}
	if err := r.dir.Rename(file+".new", file); err != nil {
		return err
	}

	// Until the progress is saved, only the step's directory keeps it from running again.
	return rmtree.In(r.dir, filepath.Join(name, strconv.Itoa(len(p.Steps)-1)))
}

// isDetaching reports whether ctx was canceled by an agent shutdown that leaves commands running.
func (r *Runner) isDetaching(ctx context.Context) bool {
	return r.cfg.Outlive && errors.Is(context.Cause(ctx), process.ErrDetached)
}

// resumableDirs returns the directories of commands that this agent may resume.
func (r *Runner) resumableDirs() (names []string) {
	for _, e := range r.cfg.Journal.Entries() {
		if e.Finished != nil {
			continue
		}

		// A command can be resumed if it was running, has requested a reboot, or is a patch installation
		// that was waiting for other work (yielding). The first two need their own directory too.
		if name := r.progressDirName(e.Key); name != "" && e.Starts > 0 {
			names = append(names, name, dirName(e.Key))
		}
		if e.Cancel == nil && r.exists(restartName(e.Key)) {
			names = append(names, restartName(e.Key), dirName(e.Key))
		}
		names = append(names, yieldingName(e.Key))
	}
	return slices.Clip(names)
}

// hasEntries reports whether a directory exists and is not empty.
func hasEntries(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return len(entries) > 0
}
