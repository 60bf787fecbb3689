package patch

// The fleet:package action: named packages are installed, upgraded or removed with the
// package managers and the lock of patching.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"fleet/node/feature/pkgshare"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// EnsureCommand is the hidden command that runs Ensure.
const EnsureCommand = "__package"

// Desired is the state that some packages should have.
type Desired struct {
	Packages      []patchspec.Named
	State         string // such as patchspec.Absent or patchspec.Latest
	AllowRemovals bool   // allow removing packages that depend on these or conflict with them
	Check         bool   // only report the changes

	Dir, Command string // for the patch lock

	Snapshot *Snapshot // replaces the repositories; may be nil
}

// Ensured is what Ensure prints. There can be changes despite an error.
type Ensured struct {
	Changes []string
	Error   string
}

func (d Desired) goal() pkgmanager.Goal {
	// Undoing a patch puts its version on hold. The patch state lists these versions.
	undone := func() ([]string, error) {
		saved, err := Load(d.Dir)
		if err != nil {
			return nil, err
		}
		return saved.undoneVersions(), nil
	}
	return pkgmanager.Goal{Packages: d.Packages, State: d.State, AllowRemovals: d.AllowRemovals, Check: d.Check, Undone: undone}
}

// Differences compares d with the package database, in one query and without the network.
// It cannot tell whether a package is the latest.
func (d Desired) Differences(ctx context.Context) ([]string, error) {
	return pkgmanager.Differences(ctx, &pkgtool.Tools{Log: io.Discard}, d.goal())
}

// Ensure applies the Desired in a file, and prints an Ensured. It runs as a separate process,
// so that it outlives the agent. When ctx ends, it stops after the current transaction.
func Ensure(ctx context.Context, path string, stdout, stderr io.Writer) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var d Desired
	if err := json.Unmarshal(b, &d); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	socket := filepath.Join(filepath.Dir(path), socketFile)
	changes, err := ensure(ctx, &pkgtool.Tools{Log: stderr}, agentLink{peers: pkgshare.Dial(socket)}, d)
	result := Ensured{Changes: changes}
	if err != nil {
		result.Error = err.Error()
	}
	return json.NewEncoder(stdout).Encode(result)
}

// ensure returns the changes that the package database shows, or with Check the planned ones.
func ensure(ctx context.Context, t *pkgtool.Tools, agent agentLink, d Desired) (changes []string, err error) {
	e, err := pkgmanager.NewEnsurer(t, d.goal())
	if err != nil {
		return nil, err
	}

	if err := os.MkdirAll(d.Dir, 0o700); err != nil {
		return nil, err
	}
	release, err := awaitLock(ctx, d.Dir, d.Command, pkgtool.LockTime)
	if err != nil {
		return nil, err
	}
	defer release()

	// A worker knows how to refresh the package lists, from the repositories or a snapshot.
	w := &worker{tools: t, agent: agent, manager: e.Manager(), order: Order{Snapshot: d.Snapshot}, report: new(patchspec.Report)}
	changes, err = w.converge(ctx, e)
	if err != nil {
		return changes, err
	}
	if ctx.Err() != nil {
		return changes, nil
	}

	// A package that was installed as a dependency must now survive an autoremove.
	marks, err := e.MarkManual(ctx)
	return append(changes, marks...), err
}

// converge runs the transactions that the desired state needs. It uses the network only if it has to.
func (w *worker) converge(ctx context.Context, e *pkgmanager.Ensurer) (changes []string, err error) {
	packages, err := e.Query(ctx)
	if err != nil {
		return nil, err
	}

	// The package database cannot tell whether a version is the latest, so that always needs a refresh.
	unmet, _ := e.Unmet(packages) // the second result only describes them
	if len(unmet) == 0 && e.State != patchspec.Latest {
		return nil, nil
	}
	if w.order.Snapshot != nil && e.State == patchspec.Latest {
		if why := w.order.Snapshot.Expired(now()); why != "" {
			return nil, errors.New(why)
		}
	}
	if e.State == patchspec.Absent {
		return e.Change(ctx, patchspec.Remove, unmet)
	}

	// With a snapshot, usePeers replaces w.manager with a *viaPeers, which reads that snapshot instead of
	// the host's repositories.
	cleanup, err := w.usePeers()
	if err != nil {
		return nil, err
	}
	defer cleanup()

	refreshErr := w.refresh(ctx)
	if via, usesSnapshot := w.manager.(*viaPeers); usesSnapshot {
		// A snapshot that lacks some repositories is treated like any other failing source, below.
		_, partlyUsable := errors.AsType[*pkgmanager.LeftOutError](refreshErr)
		if refreshErr != nil && !partlyUsable {
			return nil, fmt.Errorf("cannot read the snapshot: %w", refreshErr)
		}
		e.UseSnapshot(via.sharer.ViewTools(), via.Manager, via)
		fmt.Fprintln(w.tools.Log, "source:", w.order.Snapshot.Describe(now()))
	}

	if refreshErr != nil {
		refreshErr = fmt.Errorf("cannot refresh the package sources: %w", refreshErr)
		if e.State == patchspec.Latest {
			return nil, refreshErr // the failing source may have a newer version
		}
		// One failing source need not prevent an installation from another.
		fmt.Fprintln(w.tools.Log, "warning:", refreshErr)
	}

	changes, err = e.Change(ctx, patchspec.Add, unmet)
	if err != nil {
		if refreshErr != nil { // it may be why a package was not found
			err = fmt.Errorf("%w; %w", err, refreshErr)
		}
		return changes, err
	}
	if e.State != patchspec.Latest {
		return changes, nil
	}

	upgrades, err := e.Upgrade(ctx, packages)
	return append(changes, upgrades...), err
}
