package rpc

// Voters use these messages to query each other's status: how much of the Raft log they have applied,
// whether their states agree, whether their backups succeed, and whether one has lost data.

import "fleet/node/fleet"

// ReadIndexResponse is the log index that a linearizable read must wait for.
type ReadIndexResponse struct {
	Index uint64 `msgpack:"i"`
}

// AppliedResponse has a voter's applied index, its time, and the highest feature level
// (raftfsm/entry) that it supports. Releases that predate feature levels send 0, which means
// the first level.
type AppliedResponse struct {
	Index uint64 `msgpack:"i"`
	Time  int64  `msgpack:"t"`
	Level uint32 `msgpack:"f,omitempty"`

	// Expires is when the host's quorum certificate expires, in Unix nanoseconds.
	Expires int64 `msgpack:"e,omitempty"`

	Rebooting bool `msgpack:"r,omitempty"` // a command or association is about to reboot the host
}

// StateHashRequest asks for the digest of the state at a log entry of the kind
// Marks.
type StateHashRequest struct {
	Index uint64 `msgpack:"i"`
}

// StateHashResponse is the state digest, or zero if the host has none for that entry.
type StateHashResponse struct {
	Hash fleet.Digest `msgpack:"h"`
}

// WarningsResponse has the warnings about the fleet that a quorum member has detected itself.
type WarningsResponse struct {
	Rows []WarningRow `msgpack:"r,omitempty"`
}

// WarningRow is a fleet.Warning.
type WarningRow struct {
	Code    string `msgpack:"c"`
	Message string `msgpack:"m"`
	Remedy  string `msgpack:"r,omitempty"`
	Subject string `msgpack:"s,omitempty"`
}

// BackupsResponse is the status of each backup schedule on a voter.
type BackupsResponse struct {
	Rows []BackupRow `msgpack:"r,omitempty"`
}

// BackupRow is the status of one backup schedule.
type BackupRow struct {
	Schedule fleet.ScheduleName `msgpack:"s"`
	Last     int64              `msgpack:"t,omitempty"` // time of the last successful backup, in Unix seconds; 0 if none
	File     string             `msgpack:"f,omitempty"` // file name in the schedule's directory
	Size     int64              `msgpack:"z,omitempty"`
	Problem  string             `msgpack:"p,omitempty"` // why there is no newer backup; escaped with Printable
	Remedy   string             `msgpack:"h,omitempty"` // escaped with Printable
}

// Validate checks every row.
func (r *BackupsResponse) Validate() error {
	for _, row := range r.Rows {
		if _, err := fleet.ParseScheduleName(string(row.Schedule)); err != nil {
			return err
		}
		for _, text := range []string{row.File, row.Problem, row.Remedy} {
			if err := checkText("backup", text, maxErrorText); err != nil {
				return err
			}
		}
	}
	return nil
}

// VouchRequest describes the Raft store of a caller that has just started, so that peers can
// detect data loss.
type VouchRequest struct {
	Term  uint64 `msgpack:"t"`
	Index uint64 `msgpack:"i"`
	Vote  uint64 `msgpack:"v"` // last term in which it voted
}

// maxMissing bounds the text of a VouchResponse.
const maxMissing = 256

// VouchResponse describes data that the caller once acknowledged but no longer has. Missing
// is empty if the responder knows of none.
type VouchResponse struct {
	Missing  string `msgpack:"m,omitempty"`
	Nonvoter bool   `msgpack:"n,omitempty"` // the responder has no vote
}

// Validate checks the text.
func (r *VouchResponse) Validate() error { return checkText("missing", r.Missing, maxMissing) }
