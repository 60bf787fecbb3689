package entry

import (
	"fleet/node/fleet"
)

// MaxMarks is the maximum number of voters in a Marks entry.
const MaxMarks = 16

// Marks records each voter's log progress as known to the leader. A voter whose store is later
// behind its mark has lost acknowledged entries.
type Marks struct {
	Stamp int64             `msgpack:"s"`
	Marks []fleet.VoterMark `msgpack:"m"` // one per voter, sorted by node ID; zero if its progress is unknown
}

// Kind returns KindMarks.
func (*Marks) Kind() Kind { return KindMarks }

// Check validates the fields.
func (marks *Marks) Check() error {
	if len(marks.Marks) == 0 || len(marks.Marks) > MaxMarks {
		return fleet.Errorf(fleet.Invalid, "got log positions for %d voters, expected 1 to %d", len(marks.Marks), MaxMarks)
	}

	for i, m := range marks.Marks {
		if _, err := fleet.ParseNodeID(string(m.Node)); err != nil {
			return err
		}
		if i > 0 && m.Node <= marks.Marks[i-1].Node {
			return fleet.Errorf(fleet.Invalid, "log positions are not sorted by node ID at %s", m.Node)
		}
		if (m.Term == 0) != (m.Index == 0) {
			return fleet.Errorf(fleet.Invalid, "the log position of %s must have both a term and an index, or neither", m.Node)
		}
	}
	return CheckStamp(marks.Stamp)
}
