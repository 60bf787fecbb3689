package statemanager

// This file handles the loss of a record, the file in which a host keeps its history of one
// association (a job that is assigned to it). The host needs that history for two decisions:
//
//   - An association with the schedule "once" must not run twice. The host sends the voters a
//     receipt for such a run, but the receipt may never have arrived.
//   - An association can have hooks: scripts that drain the host (take it out of service) before a
//     change, and return it afterward. Only the record shows whether the host has returned.
//
// A lost record must therefore not be mistaken for an association that never ran. To tell the two
// apart, each record has a marker, an empty file with no content to lose. If the agent finds a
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

// lostRecords returns the file names of the records that once existed, but were not loaded. It also
// creates any missing markers. It continues after an error, and returns what it has found.
//
// A file's name has only a hash of the association's name. So it is not known which association has
// lost its record until recordLocked is called with the matching name.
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

// recordLocked returns the record of an association, which it creates if necessary. A record that
// replaces a lost one is marked as forgotten.
func (rec *Reconciler) recordLocked(name string) *record {
	if rec.records[name] == nil {
		file := recordFile(name)
		rec.records[name] = &record{Format: recordFormat, Name: name, HasHolds: true, Forgotten: rec.lostRecords[file]}
		delete(rec.lostRecords, file)
	}
	return rec.records[name]
}

// updateForgottenLocked sets or clears record.Forgotten for the assigned associations.
func (rec *Reconciler) updateForgottenLocked() {
	for _, a := range rec.list.Assignments {
		if rec.lostRecords[recordFile(a.Name)] {
			rec.recordLocked(a.Name) // creates the replacement, with Forgotten set
		}

		r := rec.records[a.Name] // may be nil, in which case lastOf returns nil
		if lastRun := r.lastOf(a.Revision); lastRun != nil && lastRun.succeeded() {
			r.Forgotten = false
		}
	}
}

func (r *record) forgotten() bool { return r != nil && r.Forgotten }

func (rec *Reconciler) hasForgotten(name string) bool {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return rec.records[name].forgotten()
}

// assumeDrain assumes the worst for a forgotten association: that its last change failed, and left
// the host out of service if the hooks can do that. It keeps a state that was recorded since the loss.
func (rec *Reconciler) assumeDrain(name string, hooks association.Hooks) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if r := rec.records[name]; r.forgotten() && r.Drain == nil {
		r.Drain = &drainNote{Drained: hooks.Drains(), Failure: "the host lost its record of whether it is in service"}
	}
}

// checkForgottenJob reports whether a receipt from the voters can replace the lost record of a.
//
// It cannot if the job has hooks, because a run after the one in the receipt may have left the host
// out of service. In that case, checkForgottenJob also updates the record with assumeDrain.
func (rec *Reconciler) checkForgottenJob(a *association.Assignment) (receiptSuffices bool) {
	job, err := rec.files.job(a.Job)
	if err != nil {
		signal(rec.fetch) // ask for the job to be fetched; the scheduler repeats this check later
		return false
	}

	hooks := association.HooksIn(job.Parameters)
	if hooks.Any() {
		rec.assumeDrain(a.Name, hooks)
		return false
	}
	return true
}
