package upgrade

// An upgrade replaces the agent that performs it, so it spans a restart:
//
//  1. Step.Run downloads and checks the new binary, and saves a Pending record.
//  2. It starts the guard, a service that runs the old binary and can roll the upgrade back.
//  3. It swaps the binaries, and restarts the agent.
//  4. The new agent calls Begin at startup, and Confirm once it is healthy.
//  5. Step.Run runs again, and reports the outcome from the record.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/service"
)

// GuardCommand is the hidden subcommand that runs the guard.
const GuardCommand = "__upgrade-guard"

// versionTimeout is how long a new binary may take to print its version.
const versionTimeout = 30 * time.Second

// Step is the upgrade of one host by one command.
type Step struct {
	Command fleet.CommandID
	Attempt uint32

	Fleet    fleet.ID
	Self     fleet.Digest // digest of the running binary
	Version  string       // version of the running binary
	Platform string       // platform of the running binary
	PID      int          // the agent's process ID
	Started  string       // the path from which the agent was started; "" if unknown
	DataDir  string
	Format   string // format of the data directory
	Quorum   bool   // this host is a quorum member
	Level    uint32 // the feature level of its log; 0 if it is not a quorum member
	Signers  []fleet.PublicKey

	// Manager returns this host's service manager. An error means that nothing would start a new
	// binary here.
	Manager func() (service.UpgradeManager, error)

	// Fetch downloads the binary from one source after another and passes it to consume, until
	// that succeeds or returns a disk error (see IsDiskError).
	Fetch func(ctx context.Context, o upgradeorder.Order, p upgradeorder.Program, consume func(io.Reader) error) error

	// Replaced is set if the file at Started is no longer the running binary.
	Replaced bool

	// Turn allows one upgrade at a time. Two would write to the same file, and wait for each other.
	Turn *sync.Mutex

	// Alone waits until no other command is running on this host, and blocks new ones until
	// release is called.
	Alone func(ctx context.Context) (release func(), err error)

	// Restart asks the agent to shut down cleanly. The service manager then starts the installed binary.
	Restart func()

	Now func() time.Time
	Log *slog.Logger
	Out io.Writer // the step's stdout
}

// ErrRestarting is returned by Run when the agent is about to exit. The step runs again after
// the restart, in the new or the old binary, and then reports the outcome.
var ErrRestarting = errors.New("the agent is restarting to run the new binary")

// Run upgrades the host to the binary in the order. It returns nil once that binary is running
// and healthy.
func (s *Step) Run(ctx context.Context, o upgradeorder.Order) error {
	want, ok := o.For(s.Platform)
	if !ok {
		var have []string
		for _, p := range o.Programs {
			have = append(have, p.Platform)
		}
		return fleet.Errorf(fleet.Invalid, "the upgrade has no binary for %s, only for %s", s.Platform, strings.Join(have, ", ")).
			WithHint("fleet upgrade --file may be repeated, once for each platform")
	}

	// The step runs again after the restart, and then finds its outcome in the record.
	r, err := Load(s.DataDir)
	if err != nil {
		return err
	}
	runsWanted := s.Self == want.Digest
	ownRecord := r != nil && r.Command == s.Command && r.Attempt == s.Attempt
	switch {
	case runsWanted && ownRecord && r.Stage == Done:
		s.printf("runs %s, which took the place of %s", s.Version, r.From.Version)
		return nil
	case runsWanted:
		s.printf("runs %s already", s.Version)
		return s.reinstallIfReplaced(ctx, o, want)
	case ownRecord && r.Stage == RolledBack:
		return fleet.Errorf(fleet.Conflict, "rolled back to %s: %s", s.Version, r.Reason)
	case ownRecord && r.Stage == Done:
		return fleet.Errorf(fleet.Conflict, "%s was installed, but something else has since replaced the binary", r.To.Version)
	case r != nil && r.Stage == Pending:
		// Begin has already finalized any interrupted upgrade, so this one is still in progress.
		return fleet.Errorf(fleet.Conflict, "another upgrade of this host is in progress: %s", r.Command)
	}
	return s.replace(ctx, o, want)
}

func (s *Step) printf(format string, args ...any) {
	fmt.Fprintf(s.Out, format+"\n", args...)
}

var errInProgress = fleet.Errorf(fleet.Conflict, "another upgrade of this host is in progress").
	WithHint("check its status with: fleet command ls")

// prepare checks that want may be installed, and that the service would then start it.
func (s *Step) prepare(ctx context.Context, o upgradeorder.Order, want upgradeorder.Program) (service.UpgradeManager, error) {
	if err := upgradeorder.CheckSigned(want, s.Fleet, o.Signatures, s.Signers); err != nil {
		return nil, err
	}
	mgr, err := s.Manager()
	if err != nil { // drop the original hint, which is about installing fleet
		return nil, fleet.Errorf(fleet.Unavailable, "no service manager is available to start the new binary: %s", err).
			WithHint("replace the binary manually wherever the agent is started (image, --foreground or init system)")
	}
	if err := mgr.CheckMainPID(ctx, s.PID); err != nil {
		return nil, err
	}

	if s.Started != "" && !leadsTo(s.Started, mgr.Program()) {
		return nil, fleet.Errorf(fleet.Conflict, "the service runs %s, but an upgrade replaces only %s; nothing was changed", s.Started, mgr.Program()).
			WithHint("replace that binary yourself, or remove the override of the service's command")
	}
	return mgr, nil
}

// leadsTo reports whether two paths are equal, or name the same file.
func leadsTo(path, target string) bool {
	a, errA := os.Stat(path)
	b, errB := os.Stat(target)
	return path == target || (errA == nil && errB == nil && os.SameFile(a, b))
}

// reinstallIfReplaced puts the running binary back in place, or the next restart would start another.
// That binary is known to work here, so this needs no guard and no restart.
func (s *Step) reinstallIfReplaced(ctx context.Context, o upgradeorder.Order, want upgradeorder.Program) error {
	if !s.Replaced {
		return nil
	}
	if !s.Turn.TryLock() {
		return errInProgress
	}
	defer s.Turn.Unlock()

	mgr, err := s.prepare(ctx, o, want)
	if err != nil {
		return err
	}

	p := installation{mgr.Program()}
	if err := s.Fetch(ctx, o, want, func(from io.Reader) error { return p.write(want, from) }); err != nil {
		return err
	}
	if err := p.replaceBinary(); err != nil {
		return errors.Join(err, p.discard())
	}
	s.printf("%s had been replaced, and is %s again", p.program, s.Version)
	return mgr.AllowToRun(ctx, p.program)
}

// replace downloads and checks the new binary, waits for other commands to end, and installs it.
func (s *Step) replace(ctx context.Context, o upgradeorder.Order, want upgradeorder.Program) error {
	if !s.Turn.TryLock() {
		return errInProgress
	}
	defer s.Turn.Unlock()

	mgr, err := s.prepare(ctx, o, want)
	if err != nil {
		return err
	}

	// The installed binary becomes the guard and the fallback, so it must be the one that is known to work.
	p := installation{mgr.Program()}
	installed, err := DigestOf(p.program)
	if err != nil {
		return p.wrapDiskError("read the installed binary", err)
	}
	if installed != s.Self {
		return fleet.Errorf(fleet.Conflict, "%s is not the running binary: it was replaced after the agent started", p.program).
			WithHint("restart the agent, and upgrade again")
	}

	if err := s.Fetch(ctx, o, want, func(from io.Reader) error { return p.write(want, from) }); err != nil {
		return err
	}
	facts, err := s.check(ctx, mgr, p, o)
	if err != nil {
		return errors.Join(err, p.discard())
	}
	s.printf("%s is here and starts: %s", facts.Version, want.Digest)

	waiting, cancel := context.WithTimeoutCause(ctx, o.Patience, fleet.Errorf(fleet.Unavailable,
		"other commands were still running on this host after %s; nothing was changed", o.Patience))
	defer cancel()
	release, err := s.Alone(waiting)
	if err != nil {
		return errors.Join(err, p.discard())
	}
	defer release()
	return s.installGuarded(ctx, mgr, p, o, want, facts)
}

// check runs the new binary's version command. It rejects a binary that does not start, hangs,
// is for another platform, or cannot read this host's data.
func (s *Step) check(ctx context.Context, mgr service.UpgradeManager, p installation, o upgradeorder.Order) (upgradeorder.Facts, error) {
	if err := mgr.AllowToRun(ctx, p.downloadPath()); err != nil {
		return upgradeorder.Facts{}, err
	}

	asking, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	out, err := versionOutput(asking, mgr, p.downloadPath())

	bad := func(format string, args ...any) (upgradeorder.Facts, error) {
		return upgradeorder.Facts{}, fleet.Errorf(fleet.Invalid, "rejected the new binary: "+format, args...)
	}
	switch {
	case asking.Err() != nil && ctx.Err() == nil:
		return bad("it did not print its version within %s", versionTimeout)
	case failedWith(err, syscall.EACCES):
		return bad("it cannot be executed from %s, which may be mounted noexec: %w", filepath.Dir(p.program), err)
	case err != nil:
		return bad("it does not start: %w", err)
	}

	var f upgradeorder.Facts
	if err := json.Unmarshal(out, &f); err != nil || f.Version == "" || len(f.Version) > upgradeorder.MaxVersion {
		return bad("its version output is not that of fleet")
	}
	switch {
	case f.Platform != s.Platform:
		return bad("it is for %.40q, this host is %s", f.Platform, s.Platform)
	case o.Version != "" && f.Version != o.Version:
		return bad("it reports version %.64q, expected %s", f.Version, o.Version)
	case !slices.Contains(f.DataDirs, s.Format):
		return bad("%s reads data directories of format %s, this host has format %s",
			f.Version, strings.Join(f.DataDirs, ", "), s.Format)
	case f.FeatureLevel < s.Level:
		return bad("%s does not support feature level %d, so it cannot read this voter's log", f.Version, s.Level)
	}
	return f, nil
}

// versionOutput runs the version command of a binary that has just been written.
func versionOutput(ctx context.Context, mgr service.UpgradeManager, binary string) ([]byte, error) {
	const maxRetries = 20
	for retries := 0; ; retries++ {
		out, err := mgr.Output(ctx, binary, "version", "-o", "json")

		// A child that was forked while the file was being written holds it open until its exec.
		busy := failedWith(err, syscall.ETXTBSY)
		if !busy || retries == maxRetries {
			return out, err
		}
		if !sleep.For(ctx, 50*time.Millisecond) {
			return out, err
		}
	}
}

// failedWith reports whether a program could not start because of errno. Programs start through a
// shell, which reports the cause only as capitalized text, in a fixed locale.
func failedWith(err error, errno syscall.Errno) bool {
	return err != nil && strings.Contains(strings.ToLower(err.Error()), errno.Error())
}

// installGuarded installs the new binary. The order matters: first the guard must be running, and
// set to start again after a power failure.
func (s *Step) installGuarded(ctx context.Context, mgr service.UpgradeManager, p installation,
	o upgradeorder.Order, want upgradeorder.Program, facts upgradeorder.Facts) error {
	if err := p.backUp(); err != nil {
		return errors.Join(err, p.discard())
	}
	if err := mgr.AllowToRun(ctx, p.previousPath()); err != nil {
		return errors.Join(err, p.discard())
	}

	r := &Record{
		Command:  s.Command,
		Attempt:  s.Attempt,
		From:     Build{s.Version, s.Self.String()},
		To:       Build{facts.Version, want.Digest.String()},
		Program:  p.program,
		Previous: p.previousPath(),
		Stage:    Pending,
		Began:    s.Now().Unix(),
		Healthy:  int(o.Healthy / time.Second),
		Quorum:   s.Quorum,
	}
	overwrite := func(*Record) (_ *Record, write bool, _ error) { return r, true, nil }
	if err := update(s.DataDir, overwrite); err != nil {
		return s.undo(p, err) // the record may have been written despite the error
	}

	if err := mgr.Guard(ctx, []string{p.previousPath(), GuardCommand, s.DataDir}); err != nil {
		return s.undo(p, err)
	}
	if err := p.replaceBinary(); err != nil {
		return s.undo(p, err)
	}
	if err := mgr.AllowToRun(ctx, p.program); err != nil {
		return s.undo(p, err)
	}

	s.Log.Info("installed the new binary", "version", facts.Version, "was", s.Version, "command", s.Command)
	s.printf("%s is in the place of %s; the agent starts anew", facts.Version, s.Version)

	// Do not return before the shutdown cancels the step, or ErrRestarting would count as its failure.
	s.Restart()
	<-ctx.Done()
	return ErrRestarting
}

// undo reverts a failed exchange. The guard exits when it sees the updated record.
func (s *Step) undo(p installation, why error) error {
	rollBackErr := p.rollBack()
	discardErr := p.discard()
	recordErr := update(s.DataDir, func(r *Record) (_ *Record, write bool, _ error) {
		if r == nil || r.Command != s.Command || r.Stage != Pending {
			return r, false, nil
		}
		r.end(RolledBack, s.Now(), why.Error())
		return r, true, nil
	})
	return errors.Join(why, rollBackErr, discardErr, recordErr)
}
