package entry

import (
	"encoding/json"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// A voter stops at an entry of an unknown kind. To let voters on different releases work
// together, the log holds a feature level that determines which kinds may be proposed. The
// leader raises it once every quorum member reports support, and it never decreases.

// Feature levels. A release that adds an entry kind or changes its meaning must add a level.
const (
	BaseLevel uint32 = 1 // before any Features entry
	MaxLevel  uint32 = 9 // the highest level that this release supports

	// MinLevel is the level of the previous release, and rises with each release. The state machine
	// replays every level, but a fleet works only from this one, so no other code checks for less.
	MinLevel   = Level8
	MinRelease = "0.6.0"

	// Level4, of release 0.2.0, has definitions, secrets, session permissions and packed outputs.
	Level4 uint32 = 4

	// Level5, of release 0.3.0, has roles, leases, signed labels, windows, executions, the audit trail and
	// notifications.
	Level5 uint32 = 5

	// Level6, of release 0.4.0, has patching in turns, rounds, tunnels, locks and cleanup steps, changes of the
	// root key, destinations of output, and quiet hosts.
	Level6 uint32 = 6

	// Level7, of release 0.5.0, has atomic changes, personal accounts, hooks, software packages, parameter
	// policies, SSM's mode of associations, and extended deadlines.
	Level7 uint32 = 7

	// Level8, of release 0.6.0, has reason codes, capabilities, giving up on offline hosts, resets of fleet time,
	// and protected labels.
	Level8 uint32 = 8

	// Level9 is that of release 0.7.0. Its formats can change until that release.
	Level9 uint32 = 9
)

// CheckFleetLevel returns an error if this release cannot work with a running fleet at a feature level.
func CheckFleetLevel(level uint32) error {
	if level >= MinLevel {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "the fleet is too old for this release: upgrade all voters to %s first", MinRelease).
		Because(fleet.FleetTooOld).
		WithHint("use the client of %s for that; or stop all voters, replace their binaries with this one, and start them", MinRelease)
}

// ErrNeedsLevel6 rejects a definition that voters below Level6 cannot read.
var ErrNeedsLevel6 = fleet.Errorf(fleet.Conflict, "it requires release 0.4.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// levels maps each kind to its minimum feature level. Unlisted kinds need only BaseLevel.
var levels = map[Kind]uint32{
	KindRelease:        2,
	KindRetire:         2,
	KindFeatures:       2,
	KindMarks:          2,
	KindGossipKey:      2,
	KindScheduleBackup: 3,
	KindSeal:           3,

	KindAppointOperator: 4,
	KindPutOperator:     4,
	KindDefine:          4,
	KindSecretKey:       4,

	KindCreateLease: Level5,
	KindRevokeLease: Level5,
	KindLogin:       Level5,
	KindSignal:      Level5,
	KindDerive:      Level5,
	KindNotes:       Level5,
	KindDelivered:   Level5,
	KindChange:      Level7,

	KindExpireParameter: Level7,
}

// Level returns the feature level that must be committed before an entry of this kind is
// proposed. Features entries are exempt.
func (k Kind) Level() uint32 {
	if level, ok := levels[k]; ok {
		return level
	}
	return BaseLevel
}

// Features raises the feature level. It is proposed once every quorum member supports the new level.
type Features struct {
	Stamp int64  `msgpack:"s"`
	Level uint32 `msgpack:"l"`
}

// Kind returns KindFeatures.
func (*Features) Kind() Kind { return KindFeatures }

// Check validates the fields.
func (f *Features) Check() error {
	if f.Level <= BaseLevel {
		return fleet.Errorf(fleet.Invalid, "feature level %d is not above the base level", f.Level)
	}
	return CheckStamp(f.Stamp)
}

// decodeFeatures fails on a level that this release does not support, because it could not
// apply the entries that follow.
func decodeFeatures(b []byte) (Body, error) {
	body, err := decode[Features](b)
	if err != nil {
		return nil, err
	}
	if level := body.(*Features).Level; level > MaxLevel {
		return nil, fmt.Errorf("feature level %d, this release supports %d", level, MaxLevel)
	}
	return body, nil
}

var roleLevelFields = []string{
	"Roles", "Service", "Owner", "Notify", "ServiceRoleArn", "IamRole", "LiteralTags", "PackedInstanceIds",
}

// NamesRoleFields reports whether a PutOperatorV1, ScheduleBackupV1, CreateActivationV1 or SendCommandV1
// has a field that voters below Level5 reject. They reject it even if its value is empty.
func NamesRoleFields(request []byte) bool {
	var fields map[string]json.RawMessage
	if json.Unmarshal(request, &fields) != nil {
		return false
	}
	return slices.ContainsFunc(roleLevelFields, func(name string) bool { return fields[name] != nil })
}

// NamesAccessFields reports whether a CreateLeaseV1, a SendCommandV1 or the content of a role has a
// field that voters below Level6 reject. They reject it even if its value is empty.
func NamesAccessFields(body []byte) bool {
	var fields struct {
		Parent, MaxDuration, KillAtExpiry json.RawMessage
		Rules                             []struct{ Tunnels json.RawMessage }
		Parameters                        map[string]json.RawMessage
	}
	if json.Unmarshal(body, &fields) != nil {
		return false
	}

	for _, rule := range fields.Rules {
		if rule.Tunnels != nil {
			return true
		}
	}
	leaseOfService := fields.Parent != nil
	roleHasTerms := fields.MaxDuration != nil || fields.KillAtExpiry != nil
	opensTunnels := fields.Parameters[policy.TunnelsParameter] != nil
	return leaseOfService || roleHasTerms || opensTunnels
}

// NamesDestinations reports whether a SendCommandV1 has the field that voters below
// Level6 reject. They reject it even if its value is empty.
func NamesDestinations(request []byte) bool {
	var fields struct{ Destinations json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.Destinations != nil
}
