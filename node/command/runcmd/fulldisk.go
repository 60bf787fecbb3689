package runcmd

// An operator must be able to find out what fills a disk, and to clean it up. So a host with a full
// disk still accepts sessions, short scripts and the collection of files, and uses a reserve for them.

import (
	"slices"

	"fleet/node/document"
)

// maxSmallCommand limits the document and parameters of a command that may use the reserve.
const maxSmallCommand = 64 << 10

// smallStreamCap replaces Config.StreamCap on a full disk. A keeper and the store both save each stream,
// and more than that would leave no room for the result.
const smallStreamCap = 96 << 10

// smallActions are the actions for which fleet itself writes little.
var smallActions = []string{ActionShell, ActionPowerShell, ActionScript, document.ActionCollect, document.ActionDefaults}

// Reserve is disk space that is set aside for work on a full disk.
type Reserve interface {
	// FreeForSession makes what room it can. A session may start even without any.
	FreeForSession()

	// FreeForCommand makes room for a small command, and reports whether there is enough.
	FreeForCommand() bool
}

// checkSpace returns an error if the disk is too full for a job, even with the reserve.
func (r *Runner) checkSpace(j *job, d Delivery) error {
	if r.cfg.Space == nil {
		return nil
	}
	full := r.cfg.Space()
	if full == nil || r.cfg.Reserve == nil {
		return full
	}

	if r.onlyAttended(j) {
		r.cfg.Reserve.FreeForSession()
		return nil
	}
	if isSmall(j, d) && r.cfg.Reserve.FreeForCommand() {
		return nil
	}
	return full
}

// streamCap returns how many bytes to store of each output stream of a step that starts now.
func (r *Runner) streamCap() int64 {
	if r.cfg.Space != nil && r.cfg.Space() != nil {
		return min(r.cfg.StreamCap, smallStreamCap)
	}
	return r.cfg.StreamCap
}

func isSmall(j *job, d Delivery) bool {
	writesMore := func(s document.Step) bool { return !slices.Contains(smallActions, s.Action) }
	return len(d.Document)+len(d.Parameters) <= maxSmallCommand && !slices.ContainsFunc(j.steps, writesMore)
}
