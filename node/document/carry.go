package document

// A document can refer to other documents and to stored parameters. Before a command is signed,
// Bind looks these up and copies their content into reserved parameters: the command "carries"
// them. Hosts read the copies through CarriedBy, so they run exactly what was signed.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/storedtext"
)

// ActionInventory collects the host's inventory.
const ActionInventory = "aws:softwareInventory"

// ActionCustomInventory stores or removes custom inventory types.
const ActionCustomInventory = "fleet:customInventory"

// Reserved parameters that embed a document's references in a command, so that they are signed
// and delivered with it. Each value is the name as written in the document, a line feed, and
// the content.
const (
	Documents = "FleetDocuments"  // documents that a step runs or downloads
	Stored    = "FleetParameters" // {{ssm:NAME}}

	// StoredTypes records which stored parameters are lists. Its content is "StringList" for each
	// parameter that is split into elements. For any other parameter, a Find returns no content
	// and no error.
	StoredTypes = "FleetStoredTypes"

	// Needs lists the capabilities that a host must have; see fleet.RequireCapability.
	Needs = fleet.NeedsParameter

	// DryRunOnly makes a host resolve the command with ResolveDryRun.
	DryRunOnly = fleet.DryRunMarker

	// Tunnels limits a session to forwarding connections; see policy.TunnelsParameter.
	Tunnels = fleet.TunnelsMarker

	// Association names the association that a rollout's command applies.
	Association = "FleetAssociation"

	// Hooks has an association's before, after and health scripts.
	Hooks = fleet.HooksMarker

	// ReleaseDrain names an association. The host runs no step of such a command. Instead, it forgets
	// that the association has left it out of service.
	ReleaseDrain = "FleetReleaseDrain"

	// Input is the command's standard input and secret variables; see fleet.SealedInput.
	Input = fleet.InputParameter

	// fromStep marks a set of parameters that a step passes to a nested document. References in
	// those values were already expanded, so any that remain are literal text. The marker is never
	// sent.
	fromStep = "Fleet:FromStep"
)

// Reserved parameters that only make released voters and hosts reject a command. Later features use Needs.
const (
	// NeedsUpgrade marks a command that release 0.2.0 would run with wrong values.
	NeedsUpgrade = fleet.ValuesMarker

	// CheckNeedsUpgrade marks a check that release 0.3.0 would run for real, because a step lacks the
	// input check. Only voters add it, from feature level 6.
	CheckNeedsUpgrade = fleet.CheckMarker

	// PackageCheckNeedsUpgrade marks a check of a software package, which release 0.4.0 would install.
	// Clients add it, and voters do from feature level 7.
	PackageCheckNeedsUpgrade = fleet.PackageCheckMarker
)

// IsCarried reports whether a parameter name is reserved, so that callers cannot set it.
func IsCarried(parameter string) bool {
	switch parameter {
	case Documents, Stored, StoredTypes, NeedsUpgrade, CheckNeedsUpgrade, PackageCheckNeedsUpgrade, DryRunOnly,
		Needs, Tunnels, Association, Hooks, ReleaseDrain, Input, fromStep:
		return true
	}
	return false
}

// RefuseHostMarkers fails if the parameters of a task or step have a reserved name that changes how
// a host runs d. The error is that of release 0.4.0, which does not know these names.
func RefuseHostMarkers(d *Document, parameters map[string][]string) error {
	for _, name := range []string{DryRunOnly, Hooks, PackageCheckNeedsUpgrade, Needs, ReleaseDrain, Input} {
		if _, set := parameters[name]; set {
			return d.unknownParameter(name)
		}
	}
	return nil
}

// Find looks up a reference in a document. kind is Documents, Stored or StoredTypes. A name
// may end in a version or label ("tidy:3").
type Find func(kind, name string) ([]byte, error)

// Limits on the documents and stored parameters embedded in a command.
const (
	maxCarried = 128 << 10 // bytes
	MaxNesting = 3         // depth of nested documents, as in SSM
)

// Bind validates a caller's parameters before they are signed, with the same checks as a host.
// It returns them with the referenced documents and stored parameters embedded. other looks up
// those references; if it is nil, only built-in documents are found.
func Bind(d *Document, parameters map[string][]string, other Find) (map[string][]string, error) {
	for name := range parameters {
		if IsCarried(name) {
			return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "the document has no parameter %q", name)
		}
	}

	// Validation resolves every step, including nested ones, so b.find sees all references.
	b := &binder{other: other, carried: map[referenceKey][]byte{}}
	if _, err := validateSteps(d, parameters, b.find, topLevel); err != nil {
		return nil, err
	}
	return b.embed(parameters)
}

type referenceKey struct{ kind, name string }

// binder collects the content that a command must carry.
type binder struct {
	other        Find // may be nil
	carried      map[referenceKey][]byte
	needsUpgrade bool
}

// find is a Find that records its results. The kind NeedsUpgrade is not a lookup: with it,
// Step.validate reports that the command needs that marker.
func (b *binder) find(kind, name string) ([]byte, error) {
	if kind == NeedsUpgrade {
		b.needsUpgrade = true
		return nil, nil
	}
	if content, found := b.carried[referenceKey{kind, name}]; found {
		return content, nil
	}

	content, err := b.lookUp(kind, name)
	if err != nil {
		return nil, err
	}
	if kind == StoredTypes && string(content) != string(StringList) {
		return nil, nil // only the type of a list is carried; see StoredTypes
	}
	b.carried[referenceKey{kind, name}] = content
	return content, nil
}

// lookUp returns the content of a reference. Built-in documents take precedence.
func (b *binder) lookUp(kind, name string) ([]byte, error) {
	asked := name
	if kind == Documents {
		asked = NameOf(name)
		if content, _, builtin := Builtin(asked); builtin {
			return content, nil
		}
	}
	if b.other == nil {
		return nil, fleet.CodeErrorf(fleet.NotFound, "InvalidDocument", "document or parameter %.140q not found", name)
	}

	content, err := b.other(kind, asked)
	if err != nil {
		return nil, err
	}
	if kind != Documents {
		return content, nil
	}
	return storedtext.Decode(content)
}

// embed returns parameters with the collected content added. It does not change its argument.
func (b *binder) embed(parameters map[string][]string) (map[string][]string, error) {
	if len(b.carried) == 0 && !b.needsUpgrade {
		return parameters, nil
	}
	all := maps.Clone(parameters)
	if all == nil {
		all = map[string][]string{}
	}

	size := 0
	for key, content := range b.carried {
		value := key.name + "\n" + string(content)
		all[key.kind] = append(all[key.kind], value)
		size += len(value)
	}
	if b.needsUpgrade || b.carriesNewerContent() {
		all[NeedsUpgrade] = []string{"true"}
	}

	// The result is signed, so it must not depend on the iteration order of a map.
	slices.Sort(all[Documents])
	slices.Sort(all[Stored])
	slices.Sort(all[StoredTypes])

	if size > maxCarried {
		return nil, fleet.CodeErrorf(fleet.TooLarge, codeSize,
			"the documents and stored parameters that this document references total %d bytes; the limit per command is %d",
			size, maxCarried)
	}
	return all, nil
}

// carriesNewerContent reports whether release 0.2.0 would misread some of the collected content. That
// release neither splits stored lists nor opens secrets whose names lack a leading slash.
func (b *binder) carriesNewerContent() bool {
	for key, content := range b.carried {
		isList := key.kind == StoredTypes
		flatSecret := key.kind == Stored && isFlatSecret(content)
		if isList || flatSecret {
			return true
		}
	}
	return false
}

// CarriedBy returns a Find for the content embedded in a command's parameters.
func CarriedBy(parameters map[string][]string) Find {
	return func(kind, name string) ([]byte, error) {
		for _, s := range parameters[kind] {
			if n, content, ok := strings.Cut(s, "\n"); ok && n == name {
				return []byte(content), nil
			}
		}
		if kind == StoredTypes {
			return nil, nil
		}
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidDocument", "the command does not include %.140q, which its document references", name)
	}
}
