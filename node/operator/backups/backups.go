// Package backups creates and describes backup files and manages the keys that
// open them. Package backup defines the format, and package enrollment restores one.
package backups

import (
	"fmt"
	"os"
	"strings"
	"time"

	"filippo.io/age"

	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/operator/agekeys"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// Recipients parses age public keys, and those in the file at path unless that is empty.
func Recipients(keys []string, path string) ([]age.Recipient, error) {
	lines := strings.Join(keys, "\n")
	if path != "" {
		b, err := bounded.ReadFile(path, agekeys.MaxKeyFile)
		if err != nil {
			return nil, err
		}
		if b, err = savedtext.Decode(b); err != nil {
			return nil, operator.Usagef("--recipients-file: %s", err)
		}
		lines += "\n" + string(b)
	}

	if strings.TrimSpace(lines) == "" {
		return nil, nil
	}
	return backup.ParseRecipients(lines)
}

// Info describes a backup file.
type Info struct {
	File       string             `json:"File"`
	Size       int64              `json:"Size"`
	FleetId    fleet.ID           `json:"FleetId"`
	FleetName  string             `json:"FleetName"`
	Operator   fleet.OperatorName `json:"Operator"`        // the signer, or the operator of the backup schedule
	Voter      string             `json:"Voter,omitempty"` // for a scheduled backup, the voter that created and signed it
	KnownKey   bool               `json:"KnownKey"`        // the signing key belongs to an operator or voter in the backed-up state
	Made       fleet.Instant      `json:"Made"`            // by the signer's clock
	LastChange fleet.Instant      `json:"LastChange"`      // in fleet time
	LogIndex   uint64             `json:"LogIndex"`
	Trust      uint32             `json:"Trust"`
	Epoch      uint32             `json:"Epoch"`
	Voters     []string           `json:"Voters"`
	Keys       string             `json:"Keys,omitempty"` // the host whose private keys are included
	Hosts      int                `json:"Hosts"`
	Operators  int                `json:"Operators"`
	Targets    int                `json:"Targets"`
	Commands   int                `json:"Commands"`
	Roles      int                `json:"Roles,omitempty"`
	Leases     int                `json:"Leases,omitempty"` // including ended ones that are still stored
	Windows    int                `json:"Windows,omitempty"`
	Freezes    int                `json:"Freezes,omitempty"`

	Associations  int `json:"Associations,omitempty"`
	Notifications int `json:"Notifications,omitempty"`
	Runbooks      int `json:"Runbooks,omitempty"`
	Providers     int `json:"IdentityProviders,omitempty"`

	Documents         int `json:"Documents,omitempty"`
	Parameters        int `json:"Parameters,omitempty"` // without secrets
	Secrets           int `json:"Secrets,omitempty"`
	Grants            int `json:"Grants,omitempty"`
	Baselines         int `json:"Baselines,omitempty"`
	Rules             int `json:"ComplianceRules,omitempty"`
	RecordingPolicies int `json:"RecordingPolicies,omitempty"`

	AuditTrail   bool   `json:"AuditTrail,omitempty"`
	AuditProblem string `json:"AuditProblem,omitempty"` // only from Create: why the trail is incomplete

	// These name the definitions whose stored files the backup has and lacks, such as "package shop 1.0".
	FilesIncluded    []string `json:"FilesIncluded,omitempty"`
	FilesNotIncluded []string `json:"FilesNotIncluded,omitempty"`
	FilesProblem     string   `json:"FilesProblem,omitempty"` // only from Create: why requested files are missing

	ResultsProblem string `json:"ResultsProblem,omitempty"` // which commands lack their per-host results
}

// Describe returns the Info of b, which is stored at path.
func Describe(path string, b *backup.Backup) (*Info, error) {
	stat, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("stat the backup: %w", err)
	}

	s := b.State()
	trust := s.Trust()
	info := &Info{
		File:           path,
		Size:           stat.Size(),
		FleetId:        s.Fleet().ID,
		FleetName:      s.Fleet().Name,
		Operator:       b.Signature.Operator,
		KnownKey:       b.SignerKnown(),
		Made:           fleet.InstantOf(time.Unix(b.Signature.Made, 0).UnixNano()),
		LastChange:     fleet.InstantOf(s.LastStamp()),
		LogIndex:       b.FSM.Applied(),
		Trust:          trust.Version,
		Epoch:          trust.Epoch,
		Hosts:          len(s.Nodes()),
		Operators:      len(s.Operators()),
		Targets:        len(s.SavedTargets()),
		Commands:       len(s.AllCommands()),
		Leases:         len(s.Leases()),
		AuditTrail:     b.HasAudit,
		ResultsProblem: b.ResultsProblem(),
	}
	info.countDefinitions(s)
	info.listFiles(b)

	host, err := enrollment.BackupHost(b.Parts)
	if err != nil {
		return nil, err
	}
	if host != nil {
		info.Keys = host.NodeName
	}

	if v := s.Node(b.Voter()); v != nil {
		info.Voter = v.Name
	}
	for _, v := range trust.Voters {
		name := string(v.Node)
		if n := s.Node(v.Node); n != nil {
			name = n.Name
		}
		info.Voters = append(info.Voters, name)
	}
	return info, nil
}

// countDefinitions sets the number of definitions of each type.
func (info *Info) countDefinitions(s *state.Store) {
	counts := map[string]int{}
	for _, item := range definitionItems(s) {
		counts[item.Type]++
	}
	count := func(typ string) int { return counts[state.DefinitionNoun(typ)] }

	info.Roles = count(fleet.RoleType)
	info.Windows = count(fleet.WindowType)
	info.Freezes = count(fleet.FreezeType)
	info.Associations = count(fleet.AssociationType)
	info.Notifications = count(fleet.NotificationType)
	info.Runbooks = count(fleet.RunbookType)
	info.Providers = count(fleet.ProviderType)
	info.Documents = count("Document")
	info.Parameters = count(definition.Parameter)
	info.Secrets = counts[secretType]
	info.Grants = count(fleet.GrantType)
	info.Baselines = count("Baseline")
	info.Rules = count(definition.RuleType)
	info.RecordingPolicies = count(fleet.RecordingPolicyType)
}
