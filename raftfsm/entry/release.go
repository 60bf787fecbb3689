package entry

import (
	"fleet/node/fleet"
)

// MaxReleased is how many targets one entry releases.
const MaxReleased = 4096

// Release allows some targets of a staged command to start. It is committed before any host is
// notified, so that the next leader knows which targets may be running.
type Release struct {
	Stamp   int64           `msgpack:"s"`
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
	Indexes []uint32        `msgpack:"i"` // 1 to MaxReleased target indexes, in ascending order

	// Renew means that the targets are already released. They keep their concurrency slots, and their
	// time to start begins again. It needs Level7.
	Renew bool `msgpack:"r,omitempty"`
}

// Kind returns KindRelease.
func (*Release) Kind() Kind { return KindRelease }

// Check validates the fields.
func (r *Release) Check() error {
	if err := CheckStamp(r.Stamp); err != nil {
		return err
	}

	if len(r.Indexes) == 0 || len(r.Indexes) > MaxReleased {
		return fleet.Errorf(fleet.Invalid, "got %d targets to release, expected 1 to %d", len(r.Indexes), MaxReleased)
	}
	for i, index := range r.Indexes {
		if i > 0 && index <= r.Indexes[i-1] {
			return fleet.Errorf(fleet.Invalid, "targets to release are not in ascending order at index %d", index)
		}
	}

	_, err := fleet.ParseCommandID(string(r.Command))
	return err
}
