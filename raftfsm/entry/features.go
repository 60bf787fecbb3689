package entry

import (
	"encoding/json"
	"fmt"
	"slices"

	"fleet/node/fleet"
)

// A voter stops at an entry of a kind that it does not know. So that voters of
// two releases can work together, the log says which kinds may be proposed: a
// feature level, which the leader raises when every host of the quorum has said
// that it knows it, and which never falls.

// Feature levels. A release that adds kinds of entries, or changes what one
// means, has the next.
const (
	BaseLevel uint32 = 1 // before any Features entry
	MaxLevel  uint32 = 6 // what this release knows
	PackLevel uint32 = 4 // voters pack small outputs (node/system/blob): no program that comes back is older
	RoleLevel uint32 = 5 // roles, leases, service accounts and signed labels

	WindowLevel uint32 = 5 // maintenance windows, freezes and executions
	AuditLevel  uint32 = 5 // the audit trail and notifications
	SizeLevel   uint32 = 5 // enrolment stops at fleet.MaxHosts

	PatchLevel    uint32 = 6 // steps that take turns until the cutoff; Like and Via in windows; patch notifications
	RecoveryLevel uint32 = 6 // changes of the root key; paused automation; the epoch in audit lines; audit trails in scheduled backups
)

// ErrPatchLevel rejects a definition that voters below PatchLevel cannot read.
var ErrPatchLevel = fleet.Errorf(fleet.Conflict, "it requires release 0.4.0 on all voters").WithHint("upgrade them: fleet upgrade --help")

// levels is the level that a kind needs; kinds that are not here are of
// BaseLevel.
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

	KindCreateLease: RoleLevel,
	KindRevokeLease: RoleLevel,
	KindLogin:       RoleLevel,
	KindSignal:      WindowLevel,
	KindDerive:      WindowLevel,
	KindNotes:       AuditLevel,
	KindDelivered:   AuditLevel,
}

// Level is the feature level that must be decided before an entry of this kind
// may be proposed. Features itself may be proposed before.
func (k Kind) Level() uint32 {
	if level, ok := levels[k]; ok {
		return level
	}
	return BaseLevel
}

// Features raises the feature level. It is proposed when every host of the
// quorum knows it.
type Features struct {
	Stamp int64  `msgpack:"s"`
	Level uint32 `msgpack:"l"`
}

// Kind is KindFeatures.
func (*Features) Kind() Kind { return KindFeatures }

// Check accepts the form.
func (e *Features) Check() error {
	if e.Level <= BaseLevel {
		return fleet.Errorf(fleet.Invalid, "feature level %d is not above the first", e.Level)
	}
	return CheckStamp(e.Stamp)
}

// decodeFeatures stops at a level that this release does not know: what is
// decided from there on it could not follow.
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

var roleLevelFields = []string{"Roles", "Service", "Owner", "Notify", "ServiceRoleArn", "IamRole", "LiteralTags", "PackedInstanceIds"}

// NeedsRoleLevel reports whether a PutOperatorV1, ScheduleBackupV1, CreateActivationV1 or SendCommandV1
// has a field that voters below RoleLevel reject. They reject it even if its value is empty.
func NeedsRoleLevel(request []byte) bool {
	var fields map[string]json.RawMessage
	return json.Unmarshal(request, &fields) == nil && slices.ContainsFunc(roleLevelFields, func(name string) bool { return fields[name] != nil })
}
