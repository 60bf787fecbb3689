package resource

// A step that names no service changes its file without a reload. If a later version of the step
// names one, the file is already in place, so only a marker shows that the reload is due.

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
)

const (
	unloadedDir = "unloaded-files"
	maxUnloaded = 4096 // markers; beyond that, each new one replaces another
)

// unloadedMarker identifies a step without its service. Lines and blocks can share a path.
func (s *step) unloadedMarker() string {
	in := s.Step.Inputs
	id := fmt.Sprintln(s.Step.Action, s.file.key(), in["marker"], in["line"])
	return filepath.Join(s.guard.host.File(unloadedDir), fleet.Sum([]byte(id)).String())
}

func (s *step) isUnloaded() bool {
	_, err := os.Stat(s.unloadedMarker())
	return err == nil && s.file.service.unit != ""
}

// trackUnloaded updates the markers after a transaction has succeeded. They need no sync,
// because services read their files after a crash of the host.
func (tx *transaction) trackUnloaded() {
	for _, s := range tx.steps {
		var err error
		if s.file.unloaded {
			err = rmtree.All(s.unloadedMarker())
		} else if s.file.service.unit == "" && len(s.reported) > 0 {
			err = s.markUnloaded()
		}
		if err != nil { // the change itself stands
			fmt.Fprintf(s.Stderr, "%s: cannot record whether a reload is due: %v\n", s.subject, err)
		}
	}
}

func (s *step) markUnloaded() error {
	dir := s.guard.host.File(unloadedDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	markers, err := os.ReadDir(dir)
	if len(markers) >= maxUnloaded {
		err = os.Remove(filepath.Join(dir, markers[0].Name()))
	}
	return cmp.Or(err, os.WriteFile(s.unloadedMarker(), nil, 0o600))
}
