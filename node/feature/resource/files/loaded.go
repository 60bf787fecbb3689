package files

// A step that writes a file can name a service to reload or restart when the file changes. Suppose
// that an operator forgets to name it, runs the step, and then adds "reload: nginx". The next run
// finds the file already correct, yet nginx has never loaded it.
//
// To detect that, each change leaves a record in the data directory. It lists the reloads and
// restarts that have followed the change, one on each line. If the step's service is missing from
// the record, it is reloaded although the file is unchanged.

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

const (
	loadedDir = "loaded-files"
	maxLoaded = 4096 // records; beyond that, each new one replaces another
)

// loadedRecord returns the path of the step's record. Several steps can edit one file, so the name is a
// digest of what the step does to it. The service is left out, so that adding one finds the same record.
func (s *fileStep) loadedRecord() string {
	id := fmt.Sprintln(s.step.Step.Action, s.key(), s.step.Step.Sources)
	for _, name := range []string{"state", "content", "target", "line", "block", "owner", "group", "mode"} {
		id += fmt.Sprintln(s.step.Step.Inputs[name])
	}
	return filepath.Join(s.step.Host.File(loadedDir), fleet.Sum([]byte(id)).String())
}

// hasMissedReload reports whether the step's service has yet to load the step's last change.
func (s *fileStep) hasMissedReload() bool {
	record, err := os.ReadFile(s.loadedRecord())
	if err != nil || s.service.unit == "" {
		return false // no change is on record, or the step names no service
	}

	// A restart also counts as a reload.
	restart := fileService{unit: s.service.unit, verb: "restart"}
	done := strings.Split(string(record), "\n")
	return !slices.Contains(done, s.service.String()) && !slices.Contains(done, restart.String())
}

func (s *fileStep) reportedChange() bool { return len(s.step.Reported) > 0 }

// recordLoaded updates the records after a transaction has succeeded. That concerns the steps that
// made a change, and those that made up for a missed reload (s.unloaded).
func (tx *transaction) recordLoaded() {
	for _, s := range tx.steps {
		if !s.reportedChange() && !s.unloaded {
			continue
		}
		if err := s.recordLoaded(); err != nil { // only warn, because the change itself succeeded
			fmt.Fprintf(s.step.Stderr, "%s: cannot record which services have loaded it: %v\n", s.step.Subject, err)
		}
	}
}

// recordLoaded adds the step's service to its record.
func (s *fileStep) recordLoaded() error {
	path := s.loadedRecord()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	// If the file is unchanged, its record is extended. Otherwise the record starts again.
	var services []byte
	var err error
	if !s.reportedChange() {
		services, err = os.ReadFile(path)
		if err != nil {
			return err
		}
	}

	// Replace the record atomically, because a truncated one would look like a missed reload.
	if err := private.Replace(path, fmt.Appendln(services, s.service), 0o600); err != nil {
		return err
	}
	return evictLoaded(path)
}

// evictLoaded removes one record other than keep, if there are too many.
func evictLoaded(keep string) error {
	dir, name := filepath.Split(keep)
	records, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(records) <= maxLoaded {
		return nil
	}

	other := slices.IndexFunc(records, func(e os.DirEntry) bool { return e.Name() != name })
	return os.Remove(filepath.Join(dir, records[other].Name()))
}
