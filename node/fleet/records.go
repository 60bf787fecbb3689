package fleet

// This file has the records of hosts, operators and settings in the fleet's replicated state. A record
// is "committed" by an entry in the Raft log, which also supplies its timestamp and index.

import "slices"

// Node is the committed record of an enrolled host.
type Node struct {
	ID   NodeID    `msgpack:"i"`
	Name string    `msgpack:"n"` // initially chosen at enrollment; not unique
	Key  PublicKey `msgpack:"k"` // agent key; ID is derived from it

	// Address is the "host:port" at which the host is reachable. The host signs changes to it, and
	// AddressEpoch (Unix seconds) orders them.
	Address      string `msgpack:"a"`
	AddressEpoch uint32 `msgpack:"ae"`

	// Labels are set by operators or by the activation, and are the only attributes that selectors
	// match. Nil when there are none.
	Labels map[string]string `msgpack:"l,omitempty"`

	Activation ActivationID `msgpack:"x,omitempty"`  // empty for the first host
	Replaces   NodeID       `msgpack:"rp,omitempty"` // the host that this one replaced at enrollment, if any
	Enrolled   int64        `msgpack:"e"`            // log timestamp
	Index      uint64       `msgpack:"ix"`           // log index of the last change
}

// Removal is the committed record of a host that is no longer in the fleet. It is kept
// forever, so that the host's key and ID are never accepted again.
type Removal struct {
	Node     Node         `msgpack:"n"`           // the node's record at the time of removal
	At       int64        `msgpack:"t"`           // log timestamp
	Operator OperatorName `msgpack:"o,omitempty"` // the operator who removed the host; empty if it left voluntarily

	// ReplacedBy is the host that replaced this one, using an activation created by Operator;
	// empty if there is none.
	ReplacedBy NodeID `msgpack:"rb,omitempty"`

	Index uint64 `msgpack:"ix"` // log index of the removal
}

// Operator is the committed record of a person or program that may sign requests.
type Operator struct {
	Name OperatorName `msgpack:"n"`
	Keys []PublicKey  `msgpack:"k"`

	// May names the entry kinds that the operator's signature is accepted for,
	// by operation name ("SendCommand"); the single word "*" is all of them.
	May []string `msgpack:"m"`

	Created int64 `msgpack:"c"`

	// The remaining fields are derived from the appointments in the log, and are not stored.

	Until int64   `msgpack:"-"` // when the permissions expire, in Unix nanoseconds; 0 means never
	Past  []Grant `msgpack:"-"` // earlier permissions, oldest first, for verifying requests signed at the time

	// Roles is the alternative to May. If Roles is set, May is empty, or "*" if the roles include admin.
	Roles []string `msgpack:"-"`

	Held   []HeldRole   `msgpack:"-"` // Roles with their rules; set only by the lookups that return a principal
	Parent OperatorName `msgpack:"-"` // set if this is a lease: the operator who issued it

	Login *Login `msgpack:"-"` // set if this is the lease of a person who logged in

	EndsWithParent bool `msgpack:"-"` // Until was capped at the parent operator's expiry

	Creator OperatorName `msgpack:"-"` // set if this is the lease of a service account: who first issued it
}

// Limited reports whether an operator's permissions, including reads, come only from roles.
func (o *Operator) Limited() bool { return len(o.May) == 0 }

// Service reports whether an operator is a service account, which has no key.
func (o *Operator) Service() bool { return len(o.Keys) == 0 }

// HasKey reports whether a key belongs to an operator.
func (o *Operator) HasKey(key KeyID) bool {
	return slices.ContainsFunc(o.Keys, func(k PublicKey) bool { return k.ID() == key })
}

// Over reports whether an operator's permissions have expired.
func (o *Operator) Over(now int64) bool { return o.Until != 0 && now >= o.Until }

// Grant is a set of permissions that an operator held before a change.
type Grant struct {
	May     []string
	Roles   []string
	Until   int64
	Changed int64 // log timestamp
}

// Activation is the committed record of a permission to enroll hosts.
type Activation struct {
	ID          ActivationID      `msgpack:"i"`
	Key         PublicKey         `msgpack:"k"` // derived from the activation code, which is never transmitted
	Limit       uint32            `msgpack:"l"` // maximum number of enrollments, 1 to 1000
	Used        uint32            `msgpack:"u"` // enrollments so far
	Expires     int64             `msgpack:"e"`
	Labels      map[string]string `msgpack:"t,omitempty"` // given to each host
	DefaultName string            `msgpack:"d,omitempty"` // for hosts that give no name
	Description string            `msgpack:"s,omitempty"`
	Operator    OperatorName      `msgpack:"o"`
	Created     int64             `msgpack:"c"`
	Replaces    NodeID            `msgpack:"r,omitempty"` // the host that the enrolling host replaces, if any
}

// Target is one selector of a command, as SSM's: Key is "InstanceIds" (or
// "*" among its values for all), "tag:K" or "tag-key". Selectors are joined by
// AND, the values of one by OR.
type Target struct {
	Key    string   `msgpack:"k" json:"Key"`
	Values []string `msgpack:"v" json:"Values"`
}

// SavedTarget is a named selection of nodes: a node set, label selectors, or the intersection of both.
type SavedTarget struct {
	Name        TargetName   `msgpack:"n"`
	Description string       `msgpack:"d,omitempty"`
	NodeSet     string       `msgpack:"s,omitempty"` // in the syntax of node/spec/nodeset
	Selectors   []Target     `msgpack:"t,omitempty"` // labels
	Operator    OperatorName `msgpack:"o"`
	Modified    int64        `msgpack:"m"` // log timestamp
}

// BackupSchedule specifies when each voter backs up the committed state to a local directory.
type BackupSchedule struct {
	Name       ScheduleName `msgpack:"n"`
	Schedule   string       `msgpack:"s"`           // in the syntax of node/spec/schedule
	Timezone   string       `msgpack:"z,omitempty"` // IANA name; empty means UTC
	Directory  string       `msgpack:"d"`
	Keep       int          `msgpack:"k"` // number of backups that each voter retains
	Recipients []string     `msgpack:"r"` // age public keys that backups are encrypted to
	Operator   OperatorName `msgpack:"o"`
	Modified   int64        `msgpack:"m"`           // log timestamp
	Owner      OperatorName `msgpack:"w,omitempty"` // a service account; empty if Operator owns it
	Audit      bool         `msgpack:"a,omitempty"` // backups include the audit trail
	Keys       bool         `msgpack:"y,omitempty"` // backups include the voter's host identity
	Files      bool         `msgpack:"f,omitempty"` // backups include stored files
}

// VoterMark records the progress of a voter's log: it had stored entry Index while in Term.
// Zero values mean unknown.
type VoterMark struct {
	Node  NodeID `msgpack:"n"`
	Term  uint64 `msgpack:"t"`
	Index uint64 `msgpack:"i"`
}
