package diskspace

import (
	"errors"
	"os"

	"fleet/node/spec/warning"
)

// A host whose data directory is read-only fails every command. It still sends heartbeats, which
// write nothing, so only a test write reveals that.

// probeFile is written and removed again by test writes.
const probeFile = reserveFile + ".probe"

// checkWritable sets or clears the warning that the data directory cannot be written.
func (s *Space) checkWritable() {
	if s.cfg.Memory || s.Budget.Check() != nil {
		s.unwritable.Store(nil) // a full disk has its own warning
		return
	}

	path := s.cfg.Dir.File(probeFile)
	err := fill(path, 1)
	if removeErr := os.Remove(path); err == nil && !errors.Is(removeErr, os.ErrNotExist) {
		err = removeErr
	}
	if err != nil {
		s.unwritable.Store(new(warning.DataUnwritable.With(s.cfg.Dir.Path(), err)))
		return
	}
	s.unwritable.Store(nil)
}
