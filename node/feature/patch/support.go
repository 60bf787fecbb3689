package patch

// A release that no longer gets updates always looks fully patched. So its end of support appears
// both in each scan and among the host's warnings.

import (
	"os"
	"runtime"

	"fleet/node/fleet"
	"fleet/node/system/supportend"
)

// noteEndOfSupport adds a note to the report if the release is near or past its end of support.
func (w *worker) noteEndOfSupport() {
	if w.tools.Windows != nil {
		return
	}
	for _, warning := range supportend.Warnings(w.tools.Root, now()) {
		w.note("%s", warning.Message)
	}
}

// Warnings reports if the host's release is near or past its end of support.
func (p *Part) Warnings() []fleet.Warning {
	if warnings := p.supportWarnings.Load(); warnings != nil {
		return *warnings
	}
	return nil
}

// updateSupportWarnings computes the result of Warnings, which is called too often to read files.
func (p *Part) updateSupportWarnings() {
	if runtime.GOOS != "linux" {
		return
	}
	if _, err := os.Stat(statePath(p.dir())); err != nil {
		return // the host has never been scanned, so fleet does not manage its updates
	}

	warnings := supportend.Warnings(p.root, now())
	p.supportWarnings.Store(&warnings)
}
