package access

// A role can limit its holders to certain documents and parameter values. This file finds what such
// a document can then run, download or read, so that the role can pin the nested documents by
// their digests, and its author can be warned of the rest. Security does not depend on finding
// everything: a nested document that is missed is not pinned, and so is denied.
//
// The method is taint tracking. Each parameter has a list of possible values. If the rule allows
// any value for the parameter url, its list has the marker "fleetunknown_free_url_". The values are
// substituted into the steps, and passed on to nested documents. Wherever the marker turns up in a
// script or in the source of a download, a holder of the role controls that input through url.

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

// Placeholders for values that are not known until a command is sent. They are plain words, so
// that they survive in the JSON or YAML that a step passes to a nested document.
const (
	unknownMark = "fleetunknown_"
	freeMark    = unknownMark + "free_" // followed by the name of the unrestricted parameter
)

// freeName captures the name of the parameter after a freeMark.
var freeName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(freeMark + `([a-zA-Z0-9]+)_`) })

// maxVariants limits the combinations of parameter values that are tried for one document.
const maxVariants = 1000

// uses records the documents, parameters and external content that a document and its nested
// documents depend on.
type uses struct {
	includes  map[string]string // as in fleet.DocumentRule
	actions   map[string]bool
	stored    map[string]bool // names in {{ssm:NAME}}
	scripts   map[string]bool // unrestricted parameters that reach a script
	commands  map[string]bool // those of them that run as code
	sources   map[string]bool // unrestricted parameters that choose what is downloaded or run
	origins   map[string]bool // those of them that choose the server or repository
	outside   bool            // a step takes unverified content from outside the fleet
	canReboot bool            // a script step treats exit code 194 as a reboot request
	unnamed   bool            // the name of a nested document is not known in advance

	pinner   *Pinner
	variants int // combinations tried so far; see maxVariants
}

// inspect follows the steps of each version of a document. The result is partial after an error.
func (p *Pinner) inspect(versions []*document.Document, allowed map[string][]string) (*uses, error) {
	u := &uses{
		pinner:   p,
		includes: map[string]string{},
		actions:  map[string]bool{},
		stored:   map[string]bool{},
		scripts:  map[string]bool{},
		commands: map[string]bool{},
		sources:  map[string]bool{},
		origins:  map[string]bool{},
	}

	for _, d := range versions {
		if err := u.walk(d, u.initialValues(d, allowed), 0); err != nil {
			return u, err
		}
	}
	return u, nil
}

// initialValues returns the values that a rule lets its holder pass to a document. In allowed, an
// empty list means that the parameter is unrestricted: it can get any value, or keep its default.
func (u *uses) initialValues(d *document.Document, allowed map[string][]string) map[string][]string {
	given := maps.Clone(allowed)
	for name, values := range allowed {
		if len(values) > 0 {
			continue
		}
		given[name] = []string{freeMark + name + "_"}
		if parameter := d.Parameters[name]; parameter.Default != nil {
			given[name] = append(given[name], u.extractStoredReferences(parameter.DefaultText()))
		}
	}
	return given
}

// extractStoredReferences records the stored parameter references in text, and replaces them with a placeholder.
func (u *uses) extractStoredReferences(text string) string {
	return placeholder().ReplaceAllStringFunc(text, func(match string) string {
		name := placeholder().FindStringSubmatch(match)[storedGroup]
		if name == "" {
			return match
		}
		u.stored[name] = true
		return unknownMark
	})
}

// possibleValues returns the values that parameter p can have when it is passed one of the values in
// given. If given is empty, it returns the default.
func (u *uses) possibleValues(p *document.Parameter, given []string) (values []string) {
	if len(given) == 0 {
		return []string{u.extractStoredReferences(p.DefaultText())}
	}

	for _, value := range given {
		switch {
		case !strings.Contains(value, unknownMark):
			values = append(values, value)
		case len(p.AllowedValues) > 0: // an unknown value can be any of these
			values = append(values, p.AllowedValues...)
		case p.Type == document.Boolean || p.Type == document.Integer || rejectsShellSyntax(p.AllowedPattern):
			// The value is unknown, but the document restricts it, so it loses its freeMark.
			values = append(values, unknownMark)
		default:
			values = append(values, value)
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// rejectsShellSyntax reports whether a pattern rejects shell syntax, which ".*" does not.
func rejectsShellSyntax(pattern string) bool {
	const shellInjection = "a; $(b)"
	matches, _ := regexp.MatchString(`^(?:`+pattern+`)$`, shellInjection) // the document's parser has checked the pattern
	return pattern != "" && !matches
}

// walk records what the steps of a document use, given the possible values of its parameters. depth
// is the number of documents that enclose it. For a nested document, walk calls itself through
// followVariants and follow.
func (u *uses) walk(d *document.Document, given map[string][]string, depth int) error {
	if depth > document.MaxNesting {
		return fleet.Errorf(fleet.Invalid, "documents are nested more than %d levels deep", document.MaxNesting)
	}

	values := map[string][]string{}
	for name, p := range d.Parameters {
		values[name] = u.possibleValues(&p, given[name])
	}

	for _, s := range d.Steps {
		u.actions[s.Action] = true
		s.Inputs, _ = mapStrings(s.Inputs, u.extractStoredReferences).(map[string]any)

		collectUnrestricted(u.scripts, values, s.ShellCode()...)
		for _, name := range d.CodeParameters(&s) {
			collectMarkers(u.scripts, strings.Join(values[name], " "))
			collectMarkers(u.commands, strings.Join(values[name], " "))
		}

		switch s.Action {
		case document.ActionDocument, document.ActionRemoteDocument, document.ActionDownload, document.ActionDownloadScripts:
			if err := u.followVariants(s, values, depth); err != nil {
				return err
			}
		case definition.PatchAction, definition.PatchActionV2, definition.PatchActionV3:
			u.recordPatchStep(&s, values)
		case document.ActionApplications, document.ActionPowerShellModule:
			u.recordInstaller(&s, values)
		default:
			u.recordScript(&s, values)
		}
	}
	return nil
}

// recordPatchStep records the unrestricted parameters that choose what a patch step installs.
func (u *uses) recordPatchStep(s *document.Step, values map[string][]string) {
	for _, source := range []string{"installOverrideList", "baselineOverride", "like", "via", "undo"} {
		collectUnrestricted(u.sources, values, s.Inputs[source])
	}
}

// recordScript records what the script of a step uses, if the step has one.
func (u *uses) recordScript(s *document.Step, values map[string][]string) {
	script := s.Inputs["runCommand"]
	honorsRebootRequest := s.Action != "fleet:runScript"
	if script != nil && honorsRebootRequest {
		u.canReboot = true
	}
	collectUnrestricted(u.scripts, values, s.Inputs["environment"], s.Inputs["workingDirectory"])
}

// recordInstaller records what a step that installs an MSI file or a PowerShell module uses.
func (u *uses) recordInstaller(s *document.Step, values map[string][]string) {
	// The parameters of msiexec can name transforms and patches, which contain code too.
	collectUnrestricted(u.sources, values, s.Inputs["source"], s.Inputs["sourceHash"], s.Inputs["parameters"])
	collectUnrestricted(u.scripts, values, s.Inputs["workingDirectory"])

	// The content is unverified if any choice of values results in a source without a hash.
	source, _ := s.Inputs["source"].(string)
	hash, _ := s.Inputs["sourceHash"].(string)
	collectUnrestricted(u.origins, values, serverOf(source))
	names := referencedParameters([]any{source, hash}, values)
	for chosen := range combinations(values, names) {
		if substitute(source, chosen) != "" && substitute(hash, chosen) == "" {
			u.outside = true
		}
	}
}

// collectUnrestricted adds to a set the unrestricted parameters that reach the inputs.
func collectUnrestricted(set map[string]bool, values map[string][]string, inputs ...any) {
	for _, name := range referencedParameters(inputs, values) {
		collectMarkers(set, strings.Join(values[name], " "))
	}
}

// collectMarkers adds to a set the unrestricted parameters whose placeholders occur in text.
func collectMarkers(set map[string]bool, text string) {
	for _, match := range freeName().FindAllStringSubmatch(text, -1) {
		set[match[1]] = true
	}
}

// followVariants follows a step once for each combination of the parameter values that it reads,
// because those can change which document it downloads or runs.
func (u *uses) followVariants(s document.Step, values map[string][]string, depth int) error {
	names := referencedParameters(s.Inputs, values)
	for chosen := range combinations(values, names) {
		u.variants++
		if u.variants > maxVariants {
			return fleet.Errorf(fleet.TooLarge, "its nested steps have more than %d combinations of parameter values", maxVariants).
				WithHint("restrict its parameters in the role")
		}

		variant := s
		inputs := mapStrings(s.Inputs, func(text string) string { return substitute(text, chosen) })
		variant.Inputs, _ = inputs.(map[string]any)
		if err := u.follow(&variant, depth); err != nil {
			return err
		}
	}
	return nil
}

// follow records what a step downloads or runs.
func (u *uses) follow(s *document.Step, depth int) error {
	for _, input := range []string{"sourceType", "sourceInfo", "documentType", "documentPath"} {
		collectMarkers(u.sources, fmt.Sprint(s.Inputs[input]))
	}

	nested := u.inspectSource(s)
	if nested.name == "" {
		return nil
	}
	if strings.Contains(nested.name, unknownMark) {
		u.unnamed = true
		return nil
	}

	content, err := u.pinner.embeddedText(nested.name)
	if err != nil {
		return fmt.Errorf("step %s: %w", s.Name, err)
	}
	u.includes[nested.name] = fleet.Sum(content).String()
	if nested.isOnlyDownloaded() {
		return nil
	}

	inner, err := document.Parse(content)
	if err != nil {
		return fmt.Errorf("step %s: %w", s.Name, err)
	}
	return u.walk(inner, nested.parameters, depth+1)
}

// A nestedDocument is a document in the fleet that a step downloads or runs.
type nestedDocument struct {
	name       string              // empty if the step uses no such document
	parameters map[string][]string // what the step passes to it; nil if it is not run
}

func (n nestedDocument) isOnlyDownloaded() bool { return n.parameters == nil }

// inspectSource returns the document in the fleet that a step uses. For content from any other
// source, it records the risks in u, and returns the zero value.
func (u *uses) inspectSource(s *document.Step) nestedDocument {
	if s.Action == document.ActionDocument {
		return u.inspectDocumentStep(s)
	}

	source, err := s.Download(u.recordCredential)
	u.recordOrigin(s, source.Info)
	if err != nil {
		// A placeholder can make the source invalid. Only its type is known then.
		if !strings.EqualFold(source.Type, "SSMDocument") {
			u.outside = true
		}
		return nestedDocument{}
	}
	if !source.Carried() { // the host fetches the content itself
		// A digest or a commit ID fixes the content, although it is not stored in the fleet.
		hasCommit := source.Git != nil && source.Git.Commit != ""
		if source.Info["sha256"] == "" && !hasCommit {
			u.outside = true
		}
		return nestedDocument{}
	}

	if s.Action == document.ActionRemoteDocument {
		return u.inspectDocumentStep(s)
	}
	return nestedDocument{name: source.Info["name"]}
}

// recordOrigin records the unrestricted parameters that choose where a download comes from. info is
// its sourceInfo, or empty if that cannot be parsed.
func (u *uses) recordOrigin(s *document.Step, info map[string]string) {
	collectMarkers(u.origins, fmt.Sprint(s.Inputs["sourceType"]))
	if len(info) == 0 {
		collectMarkers(u.origins, fmt.Sprint(s.Inputs["sourceInfo"]))
	}
	for _, text := range []string{serverOf(info["url"]), serverOf(info["path"]), info["owner"], info["repository"]} {
		collectMarkers(u.origins, text)
	}
}

// serverOf returns a URL without its path, or any other text unchanged.
func serverOf(url string) string {
	scheme, rest, isURL := strings.Cut(url, "://")
	if !isURL {
		return url
	}
	server, _, _ := strings.Cut(rest, "/")
	return scheme + "://" + server
}

// recordCredential records a step's credential as a stored parameter instead of reading it.
func (u *uses) recordCredential(_, name string) ([]byte, error) {
	return []byte(u.extractStoredReferences("{{ssm:" + name + "}}")), nil
}

// inspectDocumentStep is inspectSource for a step that runs a document.
func (u *uses) inspectDocumentStep(s *document.Step) nestedDocument {
	// Parameters that cannot be parsed, such as a placeholder instead of the map, may have any value.
	// The document's location is still set after that error, so continue with it.
	inner, err := s.Document(u.recordCredential)
	if err != nil {
		collectMarkers(u.scripts, fmt.Sprint(s.Inputs["documentParameters"]))
	}
	if inner.Local {
		// A file on the host cannot be inspected, so assume that its parameters reach a script.
		collectMarkers(u.scripts, fmt.Sprint(inner.Parameters))
		absolute := strings.HasPrefix(inner.Path, "/") || strings.Contains(inner.Path, `:\`)
		u.outside = u.outside || absolute
		return nestedDocument{}
	}
	return nestedDocument{name: inner.Path, parameters: inner.Parameters}
}
