package files

// If a new version of a step only adds or corrects its service, the file is already in place. So
// each change leaves a record of the services that have loaded it since, one on each line.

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

// loadedRecord identifies a step by what it does to its file, because steps can share a path.
func (s *fileStep) loadedRecord() string {
	id := fmt.Sprintln(s.step.Step.Action, s.key(), s.step.Step.Sources)
	for _, name := range []string{"state", "content", "target", "line", "block", "owner", "group", "mode"} {
		id += fmt.Sprintln(s.step.Step.Inputs[name])
	}
	return filepath.Join(s.step.Host.File(loadedDir), fleet.Sum([]byte(id)).String())
}

// hasMissedReload reports whether the step's service has missed its last change.
func (s *fileStep) hasMissedReload() bool {
	v := s.service
	record, err := os.ReadFile(s.loadedRecord())
	if err != nil || v.unit == "" {
		return false
	}

	// A restart also counts as a reload.
	restart := fileService{unit: v.unit, verb: "restart"}
	done := strings.Split(string(record), "\n")
	return !slices.Contains(done, v.String()) && !slices.Contains(done, restart.String())
}

// recordLoaded updates the records after a transaction has succeeded.
func (tx *transaction) recordLoaded() {
	for _, s := range tx.steps {
		if len(s.step.Reported) == 0 && !s.unloaded {
			continue
		}
		if err := s.recordLoaded(); err != nil { // the change itself stands
			fmt.Fprintf(s.step.Stderr, "%s: cannot record which services have loaded it: %v\n", s.step.Subject, err)
		}
	}
}

func (s *fileStep) recordLoaded() error {
	path := s.loadedRecord()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	// If the file is unchanged, its record is extended. Otherwise the record starts again.
	var services []byte
	var err error
	if len(s.step.Reported) == 0 {
		services, err = os.ReadFile(path)
		if err != nil {
			return err
		}
	}

	// A truncated record would restart the service, so it is replaced atomically.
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
