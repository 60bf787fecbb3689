package rpc

import (
	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
)

// MaxJobs is how many bytes of jobs one JobsResponse holds at most.
const MaxJobs = 4 << 20

// AssignmentsResponse is the caller's node/spec/association.List.
type AssignmentsResponse struct {
	List    []byte `msgpack:"l"`
	Applied uint64 `msgpack:"i"` // the voter's applied index when it built the list
}

// JobsRequest asks for jobs that the caller's list names.
type JobsRequest struct {
	Digests []fleet.Digest `msgpack:"d"`
}

// JobsResponse holds as many of the requested jobs as fit.
type JobsResponse struct {
	Jobs [][]byte `msgpack:"j"`
}

// RunsRequest asks a host for its recent runs of an association.
type RunsRequest struct {
	Name string `msgpack:"n"`

	// History asks for more runs, but without their changes and output.
	History bool `msgpack:"h,omitempty"`
}

// RunsResponse lists the runs, newest first. All text in it is untrusted.
type RunsResponse struct {
	Runs []fleet.AssociationRun `msgpack:"r"`
	Next int64                  `msgpack:"n,omitempty"` // time of the next run, by the host's clock; 0 for none

	Began fleet.Instant `msgpack:"b,omitempty"` // when the host first ran the association; 0 if that is unknown
}

// MaxOnceRuns is the size limit of a host's run receipts: two for each association.
const MaxOnceRuns = 1 << 20

// OnceRunsRequest stores the caller's signed receipts for "once" associations, or asks for
// the receipt of an active revision.
type OnceRunsRequest struct {
	Receipts [][]byte `msgpack:"r,omitempty"`
	Drop     []string `msgpack:"d,omitempty"` // associations that the caller no longer has
	Name     string   `msgpack:"n,omitempty"`
	Revision string   `msgpack:"v,omitempty"`
}

// OnceRunsResponse holds the requested receipt, if the voter has it.
type OnceRunsResponse struct {
	Receipt []byte `msgpack:"r,omitempty"`
}

// OwnRecord is the name and labels of the calling host, for its templates.
type OwnRecord struct {
	Epoch  uint32            `msgpack:"e"`
	Index  uint64            `msgpack:"i"` // the log index of the host's row
	Name   string            `msgpack:"n"`
	Labels map[string]string `msgpack:"l,omitempty"`
}

// HostGroupsRequest asks for the hosts that the templates of one of the caller's commands list.
type HostGroupsRequest struct {
	Command fleet.CommandID `msgpack:"c"`
}

// HostGroupsResponse has a group for each distinct call of the template function hosts.
type HostGroupsResponse struct {
	Groups []hosttemplate.Group `msgpack:"g,omitempty"`
}

// WithdrawnRequest asks whether the rollout that sent a command to the caller should still run.
type WithdrawnRequest struct {
	Command fleet.CommandID `msgpack:"c"`
}

// WithdrawnResponse says why the command must not start. Reason is empty if it may.
type WithdrawnResponse struct {
	Reason string `msgpack:"r,omitempty"`
}
