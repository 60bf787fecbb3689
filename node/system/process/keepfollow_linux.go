package process

// This file follows a child that runs under a keeper: a separate process that lets the child outlive
// the agent (see keep_linux.go). A restarted agent is not the keeper's parent, so it cannot wait for
// it. Instead, it polls the keeper's files: two with the child's output, and a record that gets the
// exit status.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"
)

// follow forwards the child's output until it exits. When ctx is done, it either detaches, or asks
// the keeper to stop the child. It kills both if the keeper does not do that in time.
func (k kept) follow(ctx context.Context, spec Spec, exited exitNotifier) (Exit, error) {
	stdout := k.reader("stdout", spec.Stdout)
	defer stdout.close()
	stderr := k.reader("stderr", spec.Stderr)
	defer stderr.close()

	done := ctx.Done()
	var stopDeadline <-chan time.Time // nil until the keeper is asked to stop
	ticker := time.NewTicker(keeperPollInterval)
	defer ticker.Stop()

	var keeper Identity // remembered, so that it can be killed even if the record disappears
	for {
		r, err := k.poll()
		if outOfResources(err) {
			// The child is unaffected. Even a cancellation must wait, because killing reads files too.
			if isDetaching(ctx) {
				return Exit{}, ErrDetached
			}
			<-ticker.C
			continue
		}
		if r.Keeper.PID != 0 { // poll can return it with an error too
			keeper = r.Keeper
		}

		// Read the output after the record, so that it is complete if the record is final.
		stdout.forward()
		stderr.forward()
		if err != nil {
			return killLostChild(ctx, spec.Cgroups, keeper, err)
		}
		if r.Over || r.Failed != "" {
			return r.result()
		}

		select {
		case <-ticker.C:
		case <-exited:
		case <-done:
			if isDetaching(ctx) {
				return Exit{}, ErrDetached
			}

			// Ask the keeper once to stop the child, and keep polling for its final record.
			done = nil
			signalOne(stat{pid: r.Keeper.PID, start: r.Keeper.Start}, syscall.SIGTERM)
			if !spec.StopsItself {
				stopDeadline = time.After(spec.Grace + keeperStopTimeout)
			}
		case <-stopDeadline:
			_, killErr := spec.Cgroups.KillLeftover(context.WithoutCancel(ctx), r.Keeper)
			return Exit{Code: -1}, errors.Join(ErrLost, killErr)
		}
	}
}

// isDetaching reports whether ctx was canceled with the request to leave the child running.
func isDetaching(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrDetached) }

// killLostChild kills the processes of a child whose keeper has died, or whose record is unreadable.
// It returns pollErr as an ErrLost.
func killLostChild(ctx context.Context, c *Cgroups, keeper Identity, pollErr error) (Exit, error) {
	// Earlier children with the same mark may have left daemons. Only a cancellation kills those too.
	spareOlder := ctx.Err() == nil || isDetaching(ctx)
	_, killErr := c.killLeftover(context.WithoutCancel(ctx), keeper, spareOlder)

	if !errors.Is(pollErr, ErrLost) {
		pollErr = fmt.Errorf("%w: cannot read its record: %w", ErrLost, pollErr)
	}
	return Exit{Code: -1}, errors.Join(pollErr, killErr)
}

// poll returns the current record. If the keeper died without completing it, poll returns ErrLost
// along with the record, which identifies the processes to kill.
func (k kept) poll() (keptRecord, error) {
	r, err := k.record()
	if err != nil {
		return r, err
	}
	if r.Over || alive(r.Keeper) {
		return r, nil
	}

	// The keeper may have written the final record just before exiting.
	final, err := k.record()
	if err != nil {
		return r, err
	}
	if !final.Over {
		return r, ErrLost
	}
	return final, nil
}

// outOfResources reports whether err is a temporary shortage of file descriptors or memory.
func outOfResources(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// alive reports whether the process is running. The start time guards against PID reuse.
func alive(id Identity) bool {
	s, err := readStat(id.PID)
	if outOfResources(err) {
		return true // unknown, so leave it to the next poll
	}
	return err == nil && s.start == id.Start && !s.dead()
}

// tail forwards data appended to a file.
type tail struct {
	path string
	f    *os.File // nil until the keeper has made it
	to   io.Writer
}

func (k kept) reader(name string, to io.Writer) *tail {
	if to == nil {
		to = io.Discard
	}
	return &tail{path: k.path(name), to: to}
}

func (t *tail) forward() {
	if t.f == nil {
		f, err := os.Open(t.path)
		if err != nil {
			return
		}
		t.f = f
	}
	_, _ = io.Copy(t.to, t.f) // a read error shows up as a mismatch with the keeper's byte count
}

func (t *tail) close() {
	if t.f != nil {
		_ = t.f.Close() // opened read-only
	}
}
