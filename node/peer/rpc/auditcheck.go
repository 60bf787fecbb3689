package rpc

import "fleet/node/fleet"

// CheckAuditRequest asks a voter to check the files of its audit trail. With Export, it asks
// for the voter's signature of that export's checkpoint instead.
type CheckAuditRequest struct {
	Head   uint64             `msgpack:"h"` // the voter waits until its trail has this line
	Export fleet.AuditRange   `msgpack:"e"`
	Gaps   []fleet.AuditRange `msgpack:"g,omitempty"` // lines that the export lacks
}

// CheckAuditResponse is what the voter found.
type CheckAuditResponse struct {
	First    uint64               `msgpack:"f,omitempty"` // the oldest line that the voter should still have
	Hash     fleet.Digest         `msgpack:"h"`           // hash of line Head; zero if unknown
	Problems []fleet.AuditProblem `msgpack:"p,omitempty"`
	More     int                  `msgpack:"m,omitempty"` // problems that are not listed

	Signature []byte `msgpack:"s,omitempty"`
}
