package association

// Hosts start their scheduled runs without asking the voters. The job of an association with
// SkipDuringFreeze therefore lists the periods of its change freezes, which a cut-off host obeys too.

import (
	"slices"
	"time"
)

// MaxFreezes limits the periods in a job.
const MaxFreezes = 1000

// A Freeze is one period of a change freeze. It includes From and excludes Until.
type Freeze struct {
	Name  string `msgpack:"n"`
	From  int64  `msgpack:"f"` // in Unix seconds, because a period can end too late for nanoseconds
	Until int64  `msgpack:"u"`
}

// Freezes are the periods in which an association's scheduled runs are skipped.
type Freezes []Freeze

// At returns a period that includes t, or nil.
func (all Freezes) At(t time.Time) *Freeze {
	i := slices.IndexFunc(all, func(f Freeze) bool { return f.From <= t.Unix() && t.Unix() < f.Until })
	if i < 0 {
		return nil
	}
	return &all[i]
}
