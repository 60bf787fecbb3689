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
	MaxLevel  uint32 = 8 // the highest level that this release supports
	PackLevel uint32 = 4 // voters pack small outputs (node/system/blob), since no older binary can rejoin
	RoleLevel uint32 = 5 // roles, leases, service accounts and signed labels

	WindowLevel uint32 = 5 // maintenance windows, freezes and executions
	AuditLevel  uint32 = 5 // the audit trail and notifications
	SizeLevel   uint32 = 5 // enrollment stops at fleet.MaxHosts

	PatchLevel    uint32 = 6 // steps that take turns until the cutoff; Like and Via in windows; patch notifications; associations that install
	CoverageLevel uint32 = 6 // executions list the hosts that they left out; heartbeats
	CheckLevel    uint32 = 6 // older hosts reject a check that they would run for real
	RunbookLevel  uint32 = 6 // locks, cleanup steps, forced stops, strict scripts, PlatformType and script timeouts in runbooks
	RecoveryLevel uint32 = 6 // changes of the root key; paused automation; the epoch in audit lines; audit trails in scheduled backups
	AccessLevel   uint32 = 6 // tunnels and terms in roles; leases of service accounts; runs outlast a renewed login, and clean up after expiry
	PersonLevel   uint32 = 6 // the person and the claimed address in audit lines
	GuardLevel    uint32 = 6 // labels cannot end a recording; removed default labels and first approval subjects are stored
	SinkLevel     uint32 = 6 // Teams, syslog framing and client certificates in notifications
	ScheduleLevel uint32 = 6 // the cron expressions of schedule.Extended
	RoundLevel    uint32 = 6 // derived commands and rollouts pack their hosts; a task that is too large for one command runs in rounds
	QuoteLevel    uint32 = 6 // values with special characters in the single quotes of a document's script

	TailLevel        uint32 = 6 // results include the end of truncated output
	DestinationLevel uint32 = 6 // the bucket, topic and log group of a command
	QuietLevel       uint32 = 6 // the hosts of a large fleet omit unchanged heartbeats; voters exchange them in groups

	TemplateReadsLevel uint32 = 7 // the roles of a run limit the parameters that its templates read
	PatchRunLevel      uint32 = 7 // a command names its patch run in typed fields
	RemarkLevel        uint32 = 7 // text that a reason only quotes does not make an installation incomplete
	TrackingLevel      uint32 = 7 // the check of a runbook's scripts follows values through indirect assignments
	PackageLevel       uint32 = 7 // a rollout records the versions of the software packages that it installs
	PatchOwnerLevel    uint32 = 7 // the built-in service account policy.PatchOwner
	DigestLevel        uint32 = 7 // Apply rejects a definition whose digest is all zeros
	BackupKeysLevel    uint32 = 7 // scheduled backups include the voter's host identity
	DrainLevel         uint32 = 7 // associations have hooks; templates list hosts; voters replace offline canaries
	ExtendLevel        uint32 = 7 // the leader extends deadlines for online hosts, and names the targets that it did not attempt

	TrustLevel uint32 = 8 // voters attest the expiry of a parameter; eligible hosts have a committed key; stricter names of personal accounts
)

// ErrPatchLevel rejects a definition that voters below PatchLevel cannot read.
var ErrPatchLevel = fleet.Errorf(fleet.Conflict, "it requires release 0.4.0 on all voters").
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

	KindCreateLease: RoleLevel,
	KindRevokeLease: RoleLevel,
	KindLogin:       RoleLevel,
	KindSignal:      WindowLevel,
	KindDerive:      WindowLevel,
	KindNotes:       AuditLevel,
	KindDelivered:   AuditLevel,
	KindChange:      ChangeLevel,

	KindExpireParameter: ParameterPolicyLevel,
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

// NeedsRoleLevel reports whether a PutOperatorV1, ScheduleBackupV1, CreateActivationV1 or SendCommandV1
// has a field that voters below RoleLevel reject. They reject it even if its value is empty.
func NeedsRoleLevel(request []byte) bool {
	var fields map[string]json.RawMessage
	if json.Unmarshal(request, &fields) != nil {
		return false
	}
	return slices.ContainsFunc(roleLevelFields, func(name string) bool { return fields[name] != nil })
}

// NeedsAccessLevel reports whether a CreateLeaseV1, a SendCommandV1 or the content of a role has a
// field that voters below AccessLevel reject. They reject it even if its value is empty.
func NeedsAccessLevel(body []byte) bool {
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

// NeedsDestinationLevel reports whether a SendCommandV1 has the field that voters below
// DestinationLevel reject. They reject it even if its value is empty.
func NeedsDestinationLevel(request []byte) bool {
	var fields struct{ Destinations json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.Destinations != nil
}

// NeedsSinkLevel reports whether a notification has a field that voters below SinkLevel reject.
// They reject it even if its value is empty.
func NeedsSinkLevel(content []byte) bool {
	var fields struct {
		Teams, ClientCert, ClientKey json.RawMessage
		Syslog                       struct{ Framing json.RawMessage }
	}
	if json.Unmarshal(content, &fields) != nil {
		return false
	}
	return fields.Teams != nil || fields.ClientCert != nil || fields.ClientKey != nil || fields.Syslog.Framing != nil
}
