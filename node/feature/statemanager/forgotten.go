package statemanager

// A host that has lost an association's record must not conclude that it never ran it. The voters
// cannot tell it either: a run's receipt may not have reached them, and they store no drains.
//
// Each record therefore has a marker, an empty file with no content to lose. If the agent finds a
// marker without a readable record, it has "forgotten" the association. Until the assigned revision
// has succeeded, it starts no "once" run by itself, and assumes that any hooks have drained the host.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/spec/association"
)

const (
	markerPrefix = "ran-"

	reasonForgotten = "the host lost its run record, and may have run it already; to run it again on all of its hosts, use fleet state run"
)

// markerOf returns the name of the marker for a record's file.
func markerOf(file string) string { return markerPrefix + strings.TrimPrefix(file, recordPrefix) }

// mark creates the marker for a record's file, unless it exists.
func (f files) mark(file string) error {
	if _, err := os.Lstat(filepath.Join(f.dir, markerOf(file))); err == nil {
		return nil
	}
	return f.write(markerOf(file), nil)
}

// lostRecords returns the files of the records that once existed, but were not loaded.
func (f files) lostRecords(loaded map[string]*record) (map[string]bool, error) {
	entries, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	lost := map[string]bool{}
	for _, e := range entries {
		if hash, isMarker := strings.CutPrefix(e.Name(), markerPrefix); isMarker {
			lost[recordPrefix+hash] = true
		} else if strings.HasPrefix(e.Name(), recordPrefix) {
			lost[e.Name()] = true
			err = errors.Join(err, f.mark(e.Name())) // release 0.4.0 wrote no markers
		}
	}

	for name := range loaded {
		delete(lost, recordFile(name))
	}
	return lost, err
}

// recordLocked returns the record of an association, which it creates if necessary.
func (k *Reconciler) recordLocked(name string) *record {
	if k.records[name] == nil {
		file := recordFile(name)
		k.records[name] = &record{Format: recordFormat, Name: name, Forgotten: k.lostRecords[file]}
		delete(k.lostRecords, file)
	}
	return k.records[name]
}

// updateForgottenLocked sets or clears record.Forgotten for the assigned associations.
func (k *Reconciler) updateForgottenLocked() {
	for _, a := range k.list.Assignments {
		if k.lostRecords[recordFile(a.Name)] {
			k.recordLocked(a.Name)
		}

		r := k.records[a.Name]
		if own := r.lastOf(a.Revision); own != nil && own.succeeded() {
			r.Forgotten = false
		}
	}
}

func (r *record) forgotten() bool { return r != nil && r.Forgotten }

func (k *Reconciler) hasForgotten(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.records[name].forgotten()
}

// assumeDrain gives a forgotten association the drain that its record may have held.
func (k *Reconciler) assumeDrain(name string, hooks association.Hooks) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r := k.records[name]; r.forgotten() && r.Drain == nil {
		r.Drain = &drain{Drained: hooks.Drains(), Failure: "the host lost its record of whether it is in service"}
	}
}

// checkForgottenJob reports whether a receipt can replace a forgotten record. With hooks it cannot,
// because a later run may have drained the host. It then assumes that drain.
func (k *Reconciler) checkForgottenJob(a *association.Assignment) (receiptSuffices bool) {
	job, err := k.files.job(a.Job)
	if err != nil {
		signal(k.fetch) // the scheduler tries again
		return false
	}

	hooks := association.HooksIn(job.Parameters)
	if hooks.Any() {
		k.assumeDrain(a.Name, hooks)
		return false
	}
	return true
}
