package association

// This file defines the association lists and jobs that voters serve to hosts.
//
// An association is a document that hosts run on their own schedule. Each host fetches the List of
// those that apply to it, and then the Job of each. Voters can lag behind the log, so a host may be
// offered an older list than the one it holds, which would undo a change.
//
// A list has no single version number. It cannot have the voter's position in the log, because
// voters at different positions must still return the same bytes. Instead, it records when each of
// its inputs last changed, and it counts as older if any of those has gone backward.

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/wire"
	"fleet/node/spec/recording"
	"fleet/node/spec/window"
)

const (
	listFormat = 1

	// MaxList and MaxJob are limits in bytes.
	MaxList = 1 << 20
	MaxJob  = 512 << 10

	// MaxGroups limits the encoded size of Job.Groups.
	MaxGroups = 192 << 10

	// orderKept is how long a host rejects lists with an earlier List.Changed than its own. The
	// check must expire, because voters forget removals after twice this time, and Changed can
	// then decrease.
	orderKept = 15 * 24 * time.Hour
)

// List is the associations of one host. Voters with the same state encode the same bytes,
// and a host adopts a list that k of them return (k is the threshold in trust.json).
type List struct {
	Format uint8        `msgpack:"v"`
	Fleet  fleet.ID     `msgpack:"f"`
	Node   fleet.NodeID `msgpack:"n"`

	// These fields determine which of two lists for a host is newer.
	Epoch   uint32 `msgpack:"e"` // trust.json epoch; a restore resets the ordering
	Labels  uint64 `msgpack:"l"` // the log index of the host's record, which has its labels
	Changed int64  `msgpack:"c"` // log time of the last rollout end, association creation or removal, or change to permissions or recording policies

	Assignments []Assignment `msgpack:"a,omitempty"` // sorted by name
	Recordings  []Recording  `msgpack:"r,omitempty"` // sorted by name
}

// Assignment is the active version of an association, for one host.
type Assignment struct {
	Name     string   `msgpack:"n"`
	Version  uint32   `msgpack:"v"`
	Defined  int64    `msgpack:"d"` // log time at which that version was stored
	Revision string   `msgpack:"r"` // identifies the version with the parameter values that it uses
	Settled  int64    `msgpack:"s"` // log time at which the association's last rollout ended
	Schedule Schedule `msgpack:"t"`
	Severity string   `msgpack:"y"`

	Job     fleet.Digest `msgpack:"j"` // can be zero if there is a Problem
	Paused  bool         `msgpack:"p,omitempty"`
	Problem string       `msgpack:"x,omitempty"` // why the host must not run the association, or ""

	PausedAt uint64 `msgpack:"pa,omitempty"` // the log index of the pause
}

// LabelsChanged is the Problem of an assignment whose successor was stored together with labels, and is
// not active. A host that has the job from before that change runs it anyway. Others, including all
// older agents, report the text.
const LabelsChanged = "the labels changed together with a version that is not active, so the host waits for a rollout to pass"

// Job is what a host runs for an assignment.
type Job struct {
	Format     uint8          `msgpack:"v"`
	Document   []byte         `msgpack:"d"`
	Parameters wire.StringMap `msgpack:"p"`
	RunAs      string         `msgpack:"u,omitempty"`

	Groups []hosttemplate.Group `msgpack:"g,omitempty"` // the hosts that its templates list

	// Freezes is set only for SkipDuringFreeze. A host before 0.6.0 rejects such a job, and so does not
	// run it during a freeze either.
	Freezes Freezes `msgpack:"z,omitempty"`
}

// Encode returns the bytes of a list.
func (l List) Encode() []byte {
	l.Format = listFormat
	return wire.MustMarshal(&l)
}

// Encode serializes the job. The digest of the result identifies the job.
func (j Job) Encode() []byte {
	j.Format = listFormat
	return wire.MustMarshal(&j)
}

// Unused is the digest of every list in a fleet that does not use associations. It is non-zero
// because heartbeats omit a zero digest, which would look like a release without association
// support.
var Unused = fleet.Sum(nil)

// Digest identifies a list in heartbeats.
func (l *List) Digest() fleet.Digest {
	if l.Changed == 0 && len(l.Assignments)+len(l.Recordings) == 0 {
		return Unused
	}
	return fleet.Sum(l.Encode())
}

// Find returns an assignment, or nil.
func (l *List) Find(name string) *Assignment {
	if i := slices.IndexFunc(l.Assignments, func(a Assignment) bool { return a.Name == name }); i >= 0 {
		return &l.Assignments[i]
	}
	return nil
}

// Older reports whether l is older than held, the host's current list. now is fleet time, or
// zero if that is unknown.
func (l *List) Older(held *List, now time.Time) bool {
	if l.Epoch != held.Epoch {
		return l.Epoch < held.Epoch
	}
	if l.Labels < held.Labels {
		return true
	}

	orderExpires := time.Unix(0, held.Changed).Add(orderKept)
	if l.Changed < held.Changed && now.Before(orderExpires) {
		return true
	}

	return slices.ContainsFunc(l.Assignments, func(a Assignment) bool {
		was := held.Find(a.Name)
		return was != nil && (a.Defined < was.Defined || a.Settled < was.Settled)
	})
}

// Unpauses reports whether adopting l could wrongly undo a pause in held, the host's current
// list. That is the case if applied, the log index of the voter that sent l, precedes the
// pause. Older cannot detect this, because a resumed association looks like one that was never
// paused.
func (l *List) Unpauses(held *List, applied uint64) bool {
	if l.Epoch != held.Epoch {
		return false // log indexes from before and after a restore cannot be compared
	}
	voterMissedPause := func(a Assignment) bool { return applied < a.PausedAt }
	return slices.ContainsFunc(held.Assignments, voterMissedPause)
}

// decode unmarshals b into to. format must point to the Format field of to, which is checked afterward.
func decode(what string, b []byte, limit int, to any, format *uint8) error {
	if len(b) > limit {
		return fleet.Errorf(fleet.TooLarge, "%s: %d bytes exceed the limit of %d", what, len(b), limit)
	}
	if err := wire.UnmarshalStrict(b, to); err != nil {
		return fleet.Errorf(fleet.Invalid, "cannot parse %s: %v", what, err)
	}
	if *format != listFormat {
		return fleet.Errorf(fleet.Invalid, "%s has format %d; this release supports format %d", what, *format, listFormat)
	}
	return nil
}

// ParseList reads a list.
func ParseList(b []byte) (*List, error) {
	l := new(List)
	if err := decode("the list of associations", b, MaxList, l, &l.Format); err != nil {
		return nil, err
	}

	for i, a := range l.Assignments {
		misplaced := i > 0 && l.Assignments[i-1].Name >= a.Name
		if window.CheckName(a.Name) != nil || misplaced {
			return nil, fleet.Errorf(fleet.Invalid, "the list of associations has an invalid or misplaced name: %.140q", a.Name)
		}
	}

	for _, r := range l.Recordings {
		if _, err := recording.Recipients(r.Auditors); err != nil || window.CheckName(r.Name) != nil {
			return nil, fleet.Errorf(fleet.Invalid, "the list of associations has an invalid recording policy: %.140q", r.Name)
		}
	}
	return l, nil
}

// ParseJob reads a job.
func ParseJob(b []byte) (*Job, error) {
	j := new(Job)
	if err := decode("the document of an association", b, MaxJob, j, &j.Format); err != nil {
		return nil, err
	}
	return j, nil
}

// Mark tells a host which revision the command of a rollout applies.
type Mark struct {
	Name     string
	Version  uint32
	Revision string
	Canary   bool // the host is a canary
}

const canaryValue = "canary"

// Values returns the values of the command's parameter document.Association.
func (m Mark) Values() []string {
	values := []string{m.Name, fmt.Sprint(m.Version), m.Revision}
	if m.Canary {
		values = append(values, canaryValue)
	}
	return values
}

// MarkOf is the reverse of Values. The mark is meaningful only if ok is true.
func MarkOf(values []string) (_ Mark, ok bool) {
	if len(values) < 3 || window.CheckName(values[0]) != nil {
		return Mark{}, false
	}
	version, err := strconv.ParseUint(values[1], 10, 32)
	canary := slices.Contains(values[3:], canaryValue)
	return Mark{Name: values[0], Version: uint32(version), Revision: values[2], Canary: canary}, err == nil
}
