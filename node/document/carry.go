package document

// A document can refer to other documents and to stored parameters. Before a command is signed,
// Bind looks these up and copies their content into reserved parameters: the command "carries"
// them. Hosts read the copies through CarriedBy, so they run exactly what was signed.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
)

// Actions that bring other documents or files to a host.
const (
	ActionDownload = "aws:downloadContent"
	ActionDocument = "aws:runDocument"

	// ActionDownloadScripts is like ActionDownload, but downloads into a directory and makes the
	// files executable.
	ActionDownloadScripts = "fleet:downloadScripts"

	// ActionDownloadedScript is an alias of aws:runShellScript that release 0.2.0 deliberately
	// does not recognize. A 0.2.0 host fails the preceding ActionDownloadScripts step as unknown
	// and continues despite onFailure, so it would otherwise run the script without the download.
	ActionDownloadedScript = "fleet:runDownloadedScript"

	// ActionRemoteDocument runs the document that sourceType and sourceInfo locate.
	ActionRemoteDocument = "fleet:runRemoteDocument"
)

// ActionInventory collects the host's inventory.
const ActionInventory = "aws:softwareInventory"

// ActionCustomInventory stores or removes custom inventory types.
const ActionCustomInventory = "fleet:customInventory"

func (s *Step) runsDocument() bool {
	return s.Action == ActionDocument || s.Action == ActionRemoteDocument
}

func (s *Step) downloads() bool {
	return s.Action == ActionDownload || s.Action == ActionDownloadScripts
}

// sourceDocument is the sourceType and documentType of a document stored in the fleet.
const sourceDocument = "SSMDocument"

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

	// NeedsUpgrade marks a command that release 0.2.0 would run with wrong values. Voters and
	// hosts of that release reject it as an unknown parameter, and the name in their error tells
	// the user to upgrade.
	NeedsUpgrade = "FleetNeedsUpgrade"

	// CheckNeedsUpgrade is the same for a check that release 0.3.0 would run for real, because a
	// step lacks the input check. Only voters add it, from feature level 6.
	CheckNeedsUpgrade = "FleetCheckNeedsUpgrade"

	// PackageCheckNeedsUpgrade is the same for a check of a software package, which release 0.4.0
	// would install. Clients add it, and voters do from feature level 7.
	PackageCheckNeedsUpgrade = "FleetPackageCheckNeedsUpgrade"

	// DryRunOnly makes a host resolve the command with ResolveDryRun. Release 0.4.0 rejects it too.
	DryRunOnly = "FleetDryRunNeedsUpgrade"

	// Tunnels limits a session to forwarding connections; see policy.TunnelsParameter.
	Tunnels = "FleetTunnelsNeedUpgrade"

	// Association names the association that a rollout's command applies.
	Association = "FleetAssociation"

	// Hooks has an association's before, after and health scripts. A host of release 0.4.0 rejects
	// it as an unknown parameter, and so never changes without being drained.
	Hooks = "FleetHooksNeedUpgrade"

	// fromStep marks a set of parameters that a step passes to a nested document. References in
	// those values were already expanded, so any that remain are literal text. The marker is never
	// sent.
	fromStep = "Fleet:FromStep"
)

// IsCarried reports whether a parameter name is reserved, so that callers cannot set it.
func IsCarried(parameter string) bool {
	switch parameter {
	case Documents, Stored, StoredTypes, NeedsUpgrade, CheckNeedsUpgrade, PackageCheckNeedsUpgrade, DryRunOnly,
		Tunnels, Association, Hooks, fromStep:
		return true
	}
	return false
}

// RefuseHostMarkers fails if the parameters of a task or step have a reserved name that changes how
// a host runs d. The error is that of release 0.4.0, which does not know these names.
func RefuseHostMarkers(d *Document, parameters map[string][]string) error {
	for _, name := range []string{DryRunOnly, Hooks, PackageCheckNeedsUpgrade} {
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
	return savedtext.Decode(content)
}

// embed returns parameters with the collected content added. It does not change its argument.
func (b *binder) embed(parameters map[string][]string) (map[string][]string, error) {
	needsUpgrade := b.needsUpgrade
	if len(b.carried) == 0 && !needsUpgrade {
		return parameters, nil
	}
	all := maps.Clone(parameters)
	if all == nil {
		all = map[string][]string{}
	}

	size := 0
	for key, content := range b.carried {
		all[key.kind] = append(all[key.kind], key.name+"\n"+string(content))
		size += len(key.name) + 1 + len(content)

		// Release 0.2.0 neither splits stored lists nor opens secrets whose names lack a leading slash.
		flatSecret := key.kind == Stored && isFlatSecret(content)
		if key.kind == StoredTypes || flatSecret {
			needsUpgrade = true
		}
	}
	if needsUpgrade {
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

// ExecutionSeconds returns the sum of the step timeouts for these parameters. It performs the
// same validation as Resolve, including on embedded documents.
func ExecutionSeconds(d *Document, parameters map[string][]string) (int, error) {
	return validateSteps(d, parameters, CarriedBy(parameters), topLevel)
}

// topLevel is the nesting depth of a command's own document.
const topLevel = 0

// validateSteps resolves and validates a document at a nesting depth, and returns the sum of its timeouts.
func validateSteps(d *Document, parameters map[string][]string, find Find, depth int) (totalSeconds int, err error) {
	steps, _, err := Resolve(d, parameters, find)
	if err != nil {
		return 0, err
	}

	for i := range steps {
		s := &steps[i]
		if !slices.ContainsFunc(platforms, s.appliesTo) {
			continue // the precondition is false on every platform
		}
		seconds, err := s.validate(find, depth)
		if err != nil {
			return 0, err
		}
		totalSeconds += seconds
	}
	return totalSeconds, nil
}

// appliesTo reports whether the step's precondition is met on a platform.
func (s *Step) appliesTo(platform string) bool {
	met, _ := s.Precondition.Met(platform)
	return met
}

// validate checks a resolved step, and returns its timeout, or that of the document that it runs.
func (s *Step) validate(find Find, depth int) (seconds int, _ error) {
	if s.needsUpgrade {
		_, _ = find(NeedsUpgrade, "") // not a lookup: this makes Bind add the NeedsUpgrade marker
	}
	if err := s.checkResource(); err != nil {
		return 0, fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %v", s.Name, err)
	}
	ownTimeout, err := s.Timeout()
	if err != nil {
		return 0, err
	}

	switch {
	case s.downloads():
		in, err := s.Download(find)
		if err != nil {
			return 0, err
		}
		if in.Carried() {
			if _, err := find(Documents, in.Info["name"]); err != nil {
				return 0, fmt.Errorf("step %s: %w", s.Name, err)
			}
		}
	case s.runsDocument():
		in, err := s.Document(find)
		if err != nil {
			return 0, err
		}
		if in.Local {
			break // a local file can only be read at run time
		}

		content, err := find(Documents, in.Path)
		if err != nil {
			return 0, fmt.Errorf("step %s: %w", s.Name, err)
		}
		innerSeconds, err := validateNested(content, in.Parameters, find, depth+1)
		if err != nil {
			return 0, fmt.Errorf("step %s runs document %s: %w", s.Name, clip(in.Path), err)
		}
		return innerSeconds, nil
	}
	return int(ownTimeout.Seconds()), nil
}

// validateNested is validateSteps for the text of a document that a step runs.
func validateNested(content []byte, parameters map[string][]string, find Find, depth int) (int, error) {
	if depth > MaxNesting {
		return 0, fleet.CodeErrorf(fleet.Invalid, codeContent, "documents are nested more than %d levels deep", MaxNesting)
	}
	d, err := Parse(content)
	if err != nil {
		return 0, err
	}
	if err := RefuseHostMarkers(d, parameters); err != nil {
		return 0, err
	}
	return validateSteps(d, parameters, find, depth)
}

// NameOf returns NAME or NAME:VERSION from the ARN of a document. Any other text is
// returned unchanged.
func NameOf(reference string) string {
	if arn, name, ok := strings.Cut(reference, ":document/"); ok && strings.HasPrefix(arn, "arn:") {
		return name
	}
	return reference
}

// Inner describes the nested document that an ActionDocument or ActionRemoteDocument step runs.
type Inner struct {
	Source     *Source // to download first, if not nil
	Local      bool    // Path is a file in the command's directory, not a stored document
	Path       string  // file path or document name
	Parameters map[string][]string
}

func (s *Step) inputError(name, format string, args ...any) error {
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %s: %w", s.Name, name, fmt.Errorf(format, args...))
}

// Document reads the inputs of a resolved step of ActionDocument or ActionRemoteDocument.
func (s *Step) Document(find Find) (Inner, error) {
	in := Inner{Parameters: map[string][]string{}}
	in.Path, _ = s.Inputs["documentPath"].(string)
	kind, _ := s.Inputs["documentType"].(string)

	switch {
	case s.Action == ActionRemoteDocument:
		source, err := s.Download(find)
		if err != nil {
			return in, err
		}
		if source.Git != nil && source.Git.Path == "" {
			return in, s.inputError("sourceInfo", "path is required: the document's file in the repository")
		}
		in.Path = source.Info["name"]
		if !source.Carried() {
			in.Source = &source
			in.Local = true
		}
	case strings.EqualFold(kind, "LocalPath"):
		in.Local = true
	case !strings.EqualFold(kind, sourceDocument):
		return in, s.inputError("documentType", "expected %s or LocalPath", sourceDocument)
	}
	if in.Path == "" && in.Source == nil {
		return in, s.inputError("documentPath", "a document name or path is required")
	}

	parameters, err := mapInput(s.Inputs["documentParameters"])
	if err != nil {
		return in, s.inputError("documentParameters", "%w", err)
	}
	for name, v := range parameters {
		in.Parameters[name] = parameterTexts(v)
	}

	// The step is resolved, so the nested document must not expand what still looks like a reference.
	if len(storeReferences(parameters)) > 0 {
		in.Parameters[fromStep] = []string{}
	}
	return in, nil
}

// parameterTexts converts a value to the list of strings that a caller would pass for it.
func parameterTexts(v any) []string {
	list, isList := v.([]any)
	if !isList {
		return []string{asText(v)}
	}

	texts := make([]string, len(list))
	for i, element := range list {
		texts[i] = asText(element)
	}
	return texts
}

// mapInput parses an input given as a map or as text. Authors often write JSON in a YAML
// block, with unquoted {{ name }} references.
func mapInput(v any) (map[string]any, error) {
	if text, ok := v.(string); ok {
		if strings.TrimSpace(text) == "" {
			return nil, nil //nolint:nilnil // an empty map
		}
		tree, _, err := parseTree([]byte(text))
		if err != nil { // {"id": {{ Id }}} is invalid JSON but valid YAML
			tree, _, err = parseYAML([]byte(text))
		}
		if err != nil {
			return nil, err
		}
		v = tree
	}

	if v == nil {
		return nil, nil //nolint:nilnil // an empty map
	}
	m, ok := v.(map[string]any)
	if !ok {
		return nil, fmt.Errorf("expected a map, got %s", kindOf(v))
	}
	return m, nil
}
