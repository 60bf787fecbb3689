package runcmd

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/wire"
	"fleet/node/system/process"
)

// This file lets a command outlive the agent: what its steps came to is written
// down as they end, beside what the keepers of its processes write (node/system/process),
// and the next agent goes on from there. All of it lies in one directory, which is
// named after the command and this boot of the host: after another one nothing of
// it runs any more.

const progressVersion = 1

// progress is how far a command is.
type progress struct {
	Version uint8        `msgpack:"v"`
	Steps   []StepDetail `msgpack:"s"` // those that have ended
	Exits   []bool       `msgpack:"x"` // Outcome.exits of each

	// Of a step that had the host restarted, see restart.go.
	Again    *StepDetail `msgpack:"a,omitempty"` // what it came to so far: it runs again
	Restarts int         `msgpack:"r,omitempty"` // of the host, for this command
	Boot     string      `msgpack:"b,omitempty"` // that was to end
}

func newProgress(details []StepDetail, outcomes []Outcome) *progress {
	p := &progress{Version: progressVersion, Steps: details}
	for _, o := range outcomes {
		p.Exits = append(p.Exits, o.exits)
	}
	return p
}

func (p *progress) outcomes() []Outcome {
	all := make([]Outcome, len(p.Steps))
	for i, s := range p.Steps {
		all[i] = Outcome{State: s.State, Skipped: s.Skipped, Code: s.Code, Reason: s.Reason, exits: p.Exits[i]}
	}
	return all
}

// keepName is the name of the directory of a command that can outlive the agent; ""
// when it ends with the agent.
func (r *Runner) keepName(k journal.Key) string {
	boot, err := r.cfg.Boot()
	if !r.cfg.Outlive || err != nil || boot == "" {
		return ""
	}
	return dirName(k) + "." + boot
}

// secretPrefix sets apart the directories of processes that use secrets. The first
// release runs those without a keeper: if it recognized the directory after a rollback,
// it would take the step back and run it a second time.
const secretPrefix = "s"

// keptPrefix returns the prefix of the directory for a process with this environment.
func keptPrefix(env []string) string {
	if _, secret, _ := document.OpenSecrets(env, func(string, uint32) (string, error) { return "", nil }); secret {
		return secretPrefix
	}
	return ""
}

// takeBack reads how far a command is that an agent before this one began. It is
// false when that cannot go on: the host was started anew, or the agent died in a
// step at a moment when nobody else watched over it.
func (r *Runner) takeBack(k journal.Key) (*progress, bool) {
	if p, ok := r.restarted(k); ok {
		return p, true
	}
	name := r.keepName(k)
	if name == "" {
		return nil, false
	}
	if _, err := r.dir.Lstat(name); err != nil {
		return nil, false
	}
	p := &progress{Version: progressVersion}
	b, err := r.dir.ReadFile(filepath.Join(name, "progress"))
	if err == nil {
		p = new(progress)
		err = wire.Unmarshal(b, p)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) || p.Version != progressVersion || len(p.Exits) != len(p.Steps) {
		r.cfg.Logger.Warn("how far a command is cannot be read", "command", k.Command, "err", err)
		return nil, false
	}
	step := filepath.Join(name, strconv.Itoa(len(p.Steps)))
	if _, err := r.dir.Lstat(step); err == nil {
		_, plain := r.dir.Lstat(filepath.Join(step, "0"))
		_, secret := r.dir.Lstat(filepath.Join(step, secretPrefix+"0"))
		if plain != nil && secret != nil {
			return nil, false
		}
	}
	for _, d := range (&Detail{Steps: p.Steps}).Blobs() {
		r.cfg.Blobs.Pin(d)
	}
	return p, true
}

// beginStep notes that a step begins, from when on it does not begin again, and says
// when that was. The directory is for what its processes leave.
func (r *Runner) beginStep(k journal.Key, i int) (dir string, at time.Time, err error) {
	at = r.cfg.Now()
	name := r.keepName(k)
	if name == "" {
		return "", at, nil
	}
	dir = filepath.Join(name, strconv.Itoa(i))
	if err = r.dir.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
		var info fs.FileInfo
		if info, err = r.dir.Stat(dir); err == nil {
			at = info.ModTime()
		}
	}
	return filepath.Join(r.cfg.Dir, dir), at, err
}

// endStep writes down what the steps so far came to.
func (r *Runner) endStep(k journal.Key, details []StepDetail, outcomes []Outcome) error {
	name := r.keepName(k)
	if name == "" {
		return nil
	}
	file := filepath.Join(name, "progress")
	err := r.dir.WriteFile(file+".new", wire.MustMarshal(newProgress(details, outcomes)), 0o600)
	if err == nil {
		err = r.dir.Rename(file+".new", file)
	}
	if err == nil {
		err = rmtree.In(r.dir, filepath.Join(name, strconv.Itoa(len(details)-1)))
	}
	return err
}

// leaves reports whether a command goes on without this agent, whose end ended ctx.
func (r *Runner) leaves(ctx context.Context) bool {
	return r.cfg.Outlive && errors.Is(context.Cause(ctx), process.ErrLeft)
}

// keptDirs are the directories of commands that this agent may take back.
func (r *Runner) keptDirs() (names []string) {
	for _, e := range r.cfg.Journal.Entries() {
		if name := r.keepName(e.Key); name != "" && e.Finished == nil && e.Starts > 0 {
			names = append(names, name, dirName(e.Key))
		}
		if _, err := r.dir.Lstat(restartName(e.Key)); err == nil && e.Finished == nil && e.Cancel == nil {
			names = append(names, restartName(e.Key), dirName(e.Key))
		}
	}
	return slices.Clip(names)
}
