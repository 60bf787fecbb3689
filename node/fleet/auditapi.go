package fleet

import "fmt"

// AuditRange is a range of lines of the audit trail by Seq. It includes both ends.
type AuditRange struct {
	First uint64 `msgpack:"f" json:"First"`
	Last  uint64 `msgpack:"l" json:"Last"`
}

func (r AuditRange) String() string {
	if r.First == r.Last {
		return fmt.Sprint(r.First)
	}
	return fmt.Sprintf("%d-%d", r.First, r.Last)
}

// AuditProblem is damage to a file of the audit trail, or to an export.
type AuditProblem struct {
	File    string `msgpack:"f,omitempty" json:"File,omitempty"`
	Line    int    `msgpack:"l,omitempty" json:"Line,omitempty"` // in the file, from 1; 0 for the whole file
	Message string `msgpack:"m" json:"Message"`

	// Repairable is set if the voter found an intact copy of all lines of the file.
	Repairable bool `msgpack:"r,omitempty" json:"Repairable,omitempty"`
}
