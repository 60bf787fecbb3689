// Package definition describes the types of definitions: named, versioned texts that operators
// sign and the fleet stores. The Raft log (raftfsm) accepts any type name. Each type's entry
// in Types validates its content, on the client before signing and on the leader before
// proposing.
//
// The entry also determines the type's operation, permission, route, limits, completion and
// folder layout. Behavior specific to a type is implemented in other packages.
package definition

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/node/spec/association"
	"fleet/node/spec/distributor"
	"fleet/node/spec/notification"
	"fleet/node/spec/policy"
	"fleet/node/spec/recording"
	"fleet/node/spec/runbook"
	"fleet/node/spec/scap"
	"fleet/node/spec/snapshot"
	"fleet/node/spec/sso"
	"fleet/node/spec/window"
)

// Type describes one type of definitions.
type Type struct {
	Name    string // as in the operation "Define"+Name
	Noun    string // name used in messages
	Command string // CLI command that manages it, without "fleet"

	// Check returns nil, or an error of kind Invalid with all problems of one version.
	Check func(name string, content []byte, attributes map[string]string) error

	Level  uint32 // minimum feature level; 0 if every release supports the type
	Max    int    // how many a fleet can have; 0 is no limit
	Labels Labels

	Owned        bool // definitions of this type use their owner's permissions
	GrantsAccess bool
	AdminOnly    bool // changing it requires all permissions
	HasFiles     bool // its content includes the fields of fleet.FileSet

	Kind  string // value of "kind:" in a file that holds one definition, which takes the file's name
	Dir   string // subdirectory of a definitions folder in which new files are created
	Stage int    // "fleet apply" stores lower stages first, because higher ones refer to them
}

// Labels says which version labels a type can have.
type Labels uint8

// The values of Labels.
const (
	NoLabels Labels = iota // the newest version always applies
	OnlyPaused
	AnyLabels
)

// Allows reports whether a version can have a label.
func (l Labels) Allows(label string) bool {
	if l == OnlyPaused {
		return label == fleet.PausedLabel
	}
	return l == AnyLabels
}

// Types lists all definition types in dependency order: a type follows the types that it refers to.
var Types = []Type{
	{
		Name: "Document", Noun: "document", Command: "document",
		Check:  checkDocument,
		Labels: AnyLabels,
		Dir:    "documents", Stage: 2,
	},
	{
		Name: Parameter, Noun: "parameter", Command: "param",
		Check:  checkParameter,
		Labels: AnyLabels,
		Dir:    "parameters", Stage: 1,
	},
	{
		Name: fleet.GrantType, Noun: "grant", Command: "param grant",
		Check:  checkGrant,
		Labels: AnyLabels, GrantsAccess: true,
		Dir: "grants", Stage: 2,
	},
	{
		Name: "Baseline", Noun: "baseline", Command: "baseline",
		Check:  checkBaseline,
		Labels: AnyLabels,
		Dir:    "baselines", Stage: 2,
	},
	{
		Name: RuleType, Noun: "rule", Command: "rule",
		Check:  checkRule,
		Labels: AnyLabels,
		Dir:    "rules", Stage: 2,
	},
	{
		Name: fleet.BundleSignerType, Noun: "bundle signer", Command: "bundle signer",
		Check: newTypeCheck(snapshot.ParseSigner, snapshot.CheckName),
		Level: 6, Max: snapshot.Max,
		Kind: "bundle-signer", Dir: "bundle-signers", Stage: 1,
	},
	{
		Name: fleet.SnapshotType, Noun: "snapshot", Command: "snapshot",
		Check: newTypeCheck(snapshot.Parse, snapshot.CheckName),
		Level: 6, Max: snapshot.Max, HasFiles: true,
		Kind: "snapshot", Dir: "snapshots", Stage: 1,
	},
	{
		Name: fleet.SnapshotLabelType, Noun: "snapshot label", Command: "snapshot label",
		Check: newTypeCheck(snapshot.ParseLabel, snapshot.CheckName),
		Level: 6, Max: snapshot.Max,
		Kind: "snapshot-label", Dir: "snapshot-labels", Stage: 2,
	},
	{
		Name: fleet.SnapshotDefaultType, Noun: "snapshot default", Command: "snapshot default",
		Check: newTypeCheck(snapshot.ParseLabel, snapshot.CheckDefaultName),
		Level: 7,
		Kind:  "snapshot-default", Dir: "snapshot-defaults", Stage: 3,
	},
	{
		Name: fleet.AdvisoriesType, Noun: "advisory set", Command: "cve data",
		Check: newTypeCheck(advisory.ParseSet, advisory.CheckRelease),
		Level: 6, Max: advisory.MaxReleases, HasFiles: true,
	},
	{
		Name: fleet.RiskAcceptanceType, Noun: "accepted risk", Command: "cve risk",
		Check: newTypeCheck(advisory.ParseAcceptance, advisory.CheckID),
		Level: 6, Max: advisory.MaxAcceptances,
		Kind: "accepted-risk", Dir: "accepted-risks", Stage: 2,
	},
	{
		Name: fleet.HardeningContentType, Noun: "hardening content file", Command: "hardening content",
		Check: newTypeCheck(scap.ParseContent, scap.CheckName),
		Level: 6, Max: scap.MaxContents, HasFiles: true,
	},
	{
		Name: fleet.HardeningGroupType, Noun: "hardening group", Command: "hardening group",
		Check: newTypeCheck(scap.ParseGroup, scap.CheckName),
		Level: 8, Max: scap.MaxGroups,
		Kind: "hardening-group", Dir: "hardening-groups", Stage: 2,
	},
	{
		Name: fleet.HardeningExceptionType, Noun: "hardening exception", Command: "hardening exception",
		Check: newTypeCheck(scap.ParseException, scap.CheckName),
		Level: 8, Max: scap.MaxExceptions,
		Kind: "hardening-exception", Dir: "hardening-exceptions", Stage: 2,
	},
	{
		Name: fleet.PackageType, Noun: "package", Command: "package",
		Check: newTypeCheck(distributor.Parse, CheckPackageName),
		Level: 6, Max: distributor.MaxPackages, Labels: AnyLabels, HasFiles: true,
	},
	{
		Name: fleet.RoleType, Noun: "role", Command: "role",
		Check: checkRole,
		Level: 5, Labels: AnyLabels, GrantsAccess: true,
		Kind: "role", Dir: "roles", Stage: 3,
	},
	{
		Name: fleet.RunbookType, Noun: "runbook", Command: "runbook",
		Check: newTypeCheck(runbook.Parse, window.CheckName),
		Level: 5, Max: runbook.MaxRunbooks, Labels: AnyLabels, Owned: true,
		Dir: "runbooks", Stage: 3,
	},
	{
		Name: fleet.WindowType, Noun: "window", Command: "window",
		Check: newTypeCheck(window.Parse, window.CheckName),
		Level: 5, Max: window.MaxWindows, Labels: OnlyPaused, Owned: true,
		Kind: "window", Dir: "windows", Stage: 4,
	},
	{
		Name: fleet.FreezeType, Noun: "freeze", Command: "freeze",
		Check: newTypeCheck(window.ParseFreeze, window.CheckName),
		Level: 5,
		Kind:  "freeze", Dir: "freezes", Stage: 2,
	},
	{
		Name: fleet.AssociationType, Noun: "association", Command: "state",
		Check: newTypeCheck(association.Parse, window.CheckName),
		Level: 5, Max: association.Max, Labels: OnlyPaused, Owned: true,
		Kind: "association", Dir: "associations", Stage: 4,
	},
	{
		Name: fleet.NotificationType, Noun: "notification", Command: "notify",
		Check: newTypeCheck(notification.Parse, window.CheckName),
		Level: 5, Max: 50, Owned: true,
		Kind: "notification", Dir: "notifications", Stage: 4,
	},
	{
		Name: fleet.RecordingPolicyType, Noun: "recording policy", Command: "session recording",
		Check: newTypeCheck(recording.Parse, window.CheckName),
		Level: 5, Max: 50,
		Kind: "recording", Dir: "recording-policies", Stage: 2,
	},
	{
		// It has no Command or Dir, because only the AWS API uses it.
		Name: SessionDocument, Noun: "session document",
		Check: newTypeCheck(document.ParseSession, CheckDocumentName),
		Level: 6, Max: 500, Labels: AnyLabels,
	},
	{
		// It is AdminOnly because a provider can give any role to anyone.
		Name: fleet.ProviderType, Noun: "identity provider", Command: "sso",
		Check: newTypeCheck(sso.Parse, sso.CheckName),
		Level: 5, Max: sso.MaxProviders, GrantsAccess: true, AdminOnly: true,
		Kind: "sso", Dir: "sso", Stage: 4,
	},
}

// InFolders lists the types that definitions folders hold. The others have no Dir: the files of
// older versions are removed, so applying an older export would leave them without any.
func InFolders() []Type {
	return slices.DeleteFunc(slices.Clone(Types), func(t Type) bool { return t.Dir == "" })
}

// Of returns the named type. For a type that this release does not know, only Name, Noun and
// Command are set.
func Of(name string) Type {
	if t, err := ByName(name); err == nil {
		return t
	}
	return Type{Name: name, Noun: strings.ToLower(name), Command: strings.ToLower(name)}
}

// Plural returns the plural of Noun.
func (t Type) Plural() string {
	if stem, ok := strings.CutSuffix(t.Noun, "y"); ok {
		return stem + "ies"
	}
	return t.Noun + "s"
}

// Operation returns the name of the API operation that changes definitions of the type.
func (t Type) Operation() string { return "Define" + t.Name }

// find returns the first type that matches, or a NotFound error.
func find(match func(Type) bool) (Type, error) {
	if i := slices.IndexFunc(Types, match); i >= 0 {
		return Types[i], nil
	}
	return Type{}, fleet.Errorf(fleet.NotFound, "this release does not support this definition type")
}

// ByName finds a type by its name.
func ByName(name string) (Type, error) { return find(func(t Type) bool { return t.Name == name }) }

// ByOperation finds the type that an operation changes.
func ByOperation(operation string) (Type, error) {
	return find(func(t Type) bool { return t.Operation() == operation })
}

// CheckPackageName validates the name of a software package. In SSM, a package is a document.
func CheckPackageName(name string) error { return checkName("package", name) }

func checkRole(name string, content []byte, _ map[string]string) error {
	_, err := policy.Parse(name, content)
	return err
}

// newTypeCheck builds a Type.Check function from a content parser and a name validator. Attributes
// are not checked.
func newTypeCheck[T any](parse func([]byte) (T, error), checkName func(string) error) func(string, []byte, map[string]string) error {
	return func(name string, content []byte, _ map[string]string) error {
		_, err := parse(content)
		return cmp.Or(checkName(name), err)
	}
}
