//go:build !planted_nofsync

package journal

// syncLocked fsyncs the journal file.
func (j *Journal) syncLocked() error { return j.hooks.Sync(j.f) }
