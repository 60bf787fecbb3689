package entry

import "time"

// Retention limits for finished commands. The oldest are deleted first.
const (
	KeptFor      = 30 * 24 * time.Hour // measured from when a command finished
	KeptCommands = 10_000
	KeptTargets  = 1_000_000 // total across commands; each target uses up to 500 bytes or so until archived
	KeptHistory  = 256 << 20 // total bytes of archived invocations
	KeptAtLeast  = time.Hour // overrides the other limits, so that the sender can read the results
	MaxRetired   = 256       // commands that one entry removes
)

// Retire deletes finished commands that are past retention, oldest first, with their
// invocations, documents and signed requests. Apply selects them based on Stamp.
type Retire struct {
	Stamp int64 `msgpack:"s"`
}

// Kind returns KindRetire.
func (*Retire) Kind() Kind { return KindRetire }

// Check validates the fields.
func (r *Retire) Check() error { return CheckStamp(r.Stamp) }
