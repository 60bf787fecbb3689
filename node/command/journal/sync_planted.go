//go:build planted_nofsync

package journal

// Mutation test: records that must be durable are not fsynced.
func (j *Journal) syncLocked() error { return nil }
