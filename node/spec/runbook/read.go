package runbook

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// Read returns all problems of a runbook in the order of their lines. The runbook is nil
// unless all of them are warnings.
func Read(content []byte) (*Runbook, []document.Problem) {
	rb := &Runbook{Parameters: map[string]document.Parameter{}, Variables: map[string]document.Parameter{}}
	problems, valid := document.ReadWith(content, func(shared *document.Reader, root document.Spot, tree any) {
		r := &reader{
			Reader:   shared,
			rb:       rb,
			sources:  map[*Step]*stepSource{},
			needed:   map[string]bool{},
			builtins: map[string]*document.Document{},
		}
		r.readRunbook(root, tree)
	})
	if !valid {
		return nil, problems
	}
	return rb, problems
}

// maxProblemsShown bounds the text of Parse's error. It is enough for one problem in every step.
const maxProblemsShown = MaxSteps

// Parse is Read with one error, of kind Invalid or TooLarge, that lists every problem.
func Parse(content []byte) (*Runbook, error) {
	rb, problems := Read(content)
	if rb != nil {
		return rb, nil
	}

	kind, code := fleet.Invalid, "InvalidDocumentContent"
	if len(content) > document.MaxContent {
		kind, code = fleet.TooLarge, "MaxDocumentSizeExceeded"
	}

	var all []string
	for _, p := range problems {
		if p.Where == "schemaVersion" {
			code = "InvalidDocumentSchemaVersion"
		}
		if !p.Warning {
			all = append(all, p.String())
		}
	}
	if more := len(all) - maxProblemsShown; more > 0 {
		all = append(all[:maxProblemsShown], fmt.Sprintf("and %d more", more))
	}
	return nil, fleet.CodeErrorf(kind, code, "runbook: %s", strings.Join(all, "; "))
}

// reader builds a Runbook and collects its problems.
type reader struct {
	*document.Reader
	rb      *Runbook
	sources map[*Step]*stepSource
	needed  map[string]bool // parameters that are referenced outside ignored inputs

	builtins map[string]*document.Document // cache of parsed built-in documents
	failures int
}

// maxFailures limits the errors reported for a runbook, and with them the work spent on
// spelling suggestions.
const maxFailures = 300

// Fail reports an error, unless there are too many.
func (r *reader) Fail(at document.Spot, format string, args ...any) {
	r.failures++
	if r.failures <= maxFailures {
		r.Reader.Fail(at, format, args...)
	} else if r.failures == maxFailures+1 {
		r.Reader.Fail(at, "too many problems to list: fix the others first")
	}
}

func (r *reader) tooManyFailures() bool { return r.failures > maxFailures }

func (r *reader) readRunbook(at document.Spot, tree any) {
	m := r.Object(at, tree)
	if m == nil {
		return
	}
	r.Keys(at, m, []string{
		"schemaVersion", "description", "assumeRole", "parameters", "variables", "mainSteps", "outputs", "files",
		"triggers", "followDocuments",
	})
	if !r.checkSchemaVersion(at.Key("schemaVersion"), document.SchemaOf(tree)) {
		return
	}
	if expandedSize(tree) > maxExpanded {
		r.Fail(at, "too large once its YAML aliases are expanded: the limit is %d bytes", maxExpanded)
		return
	}

	r.rb.Description = r.Text(at, m, "description")
	r.rb.AssumeRole = r.Text(at, m, "assumeRole")
	r.rb.FollowDocuments = r.readBool(at, m, "followDocuments", false)
	if m["files"] != nil {
		r.Fail(at.Key("files"), "attachments need AWS: put the code in the step's Script, or run it with the document AWS-RunRemoteScript")
	}

	parameters := r.declarations(at, m, "parameters")
	variables := r.declarations(at, m, "variables")
	for name := range parameters {
		r.rb.Parameters[name] = document.Parameter{} // steps need only the names
	}
	for name := range variables {
		r.rb.Variables[name] = document.Parameter{}
	}

	r.readSteps(at.Key("mainSteps"), m["mainSteps"], nil)
	if len(r.rb.Steps) > MaxSteps {
		return
	}
	r.link()
	r.checkReferences()
	r.readOutputs(at.Key("outputs"), m["outputs"])

	// How a parameter is read depends on whether a step or variable uses it. Triggers then need
	// the parameters' types and defaults.
	r.readVariables(at.Key("variables"), variables)
	r.readParameters(at.Key("parameters"), parameters)
	r.readTriggers(at.Key("triggers"), m["triggers"])

	for _, s := range r.rb.Steps {
		if !r.sources[s].rejected {
			r.checkValues(s)
		}
	}
	r.checkOrigins()
	r.checkApprovals()
}

// maxExpanded bounds the text that is scanned for references.
const maxExpanded = 4 * document.MaxContent

func expandedSize(v any) (size int) {
	switch v := v.(type) {
	case string:
		return len(v)
	case []any:
		for _, item := range v {
			size += expandedSize(item)
		}
	case map[string]any:
		for key, item := range v {
			size += len(key) + expandedSize(item)
		}
	}
	return size
}

func (r *reader) checkSchemaVersion(at document.Spot, version string) bool {
	switch {
	case version == document.RunbookSchema:
		return true
	case version == "":
		r.Fail(at, `missing: runbooks use "0.3"`)
	case version == "1.2" || strings.HasPrefix(version, "2."):
		r.Fail(at, "%.20q is the version of a Command document: store it with fleet document put, and run it with %s", version, ActionCommand)
	default:
		r.Fail(at, `unknown version %.20q: runbooks use "0.3"`, version)
	}
	return false
}

var declaredName = lazyregexp.New(`^\w[\w-]*$`)

const maxDeclaredName = 128

func isName(name string) bool { return len(name) <= maxDeclaredName && declaredName.MatchString(name) }

// checkName checks the name of a parameter, variable, step or output.
func (r *reader) checkName(at document.Spot, name string) {
	if !isName(name) {
		r.Fail(at, "expected a name of 1 to %d letters, digits, underscores and hyphens, got %.64q", maxDeclaredName, name)
	}
}

// rejectUnknownKeys rejects every key of a map that is not known.
func (r *reader) rejectUnknownKeys(at document.Spot, m map[string]any, known []string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if !slices.Contains(known, key) {
			r.Fail(at.Key(key), "unknown key: %s", suggest(key, known))
		}
	}
}

// require reports an error for the keys that m lacks, unless a misspelling of the key is
// already reported.
func (r *reader) require(at document.Spot, m map[string]any, keys ...string) {
	for _, key := range keys {
		if m[key] == nil && !misspelled(m, key) {
			r.Fail(at, "%s is required", key)
		}
	}
}

func misspelled(m map[string]any, key string) bool {
	for written := range m {
		if written != key && document.Meant(written, []string{key}) != "" {
			return true
		}
	}
	return false
}

// suggest says what to write instead of an unknown word.
func suggest(word string, known []string) string {
	const most = 16

	// Skip much longer words, because fuzzy matching is slow.
	similar := slices.DeleteFunc(slices.Clone(known), func(k string) bool { return len(k) > len(word)+8 })
	if meant := document.Meant(word, similar); meant != "" {
		return "did you mean " + meant + "?"
	}

	switch {
	case len(known) == 0:
		return "there are none"
	case len(known) == 1:
		return "expected " + known[0]
	case len(known) > most:
		return "expected one of " + strings.Join(known[:most], ", ") + ", ..."
	}
	return "expected one of " + strings.Join(known, ", ")
}

// list returns the items of a list, or nil if the value is absent or not a list.
func (r *reader) list(at document.Spot, v any) []any {
	items, ok := v.([]any)
	if !ok && v != nil {
		r.Fail(at, "expected a list, got %s", document.KindOf(v))
	}
	return items
}

func (r *reader) readBool(at document.Spot, m map[string]any, key string, absent bool) bool {
	if m[key] == nil {
		return absent
	}
	text := strings.ToLower(fmt.Sprint(m[key]))
	if text != "true" && text != "false" {
		r.Fail(at.Key(key), "expected true or false")
		return absent
	}
	return text == "true"
}

// readPositiveInt parses m[key] as an integer in the range [1, most]. If the key is missing or invalid,
// it returns the default value absent.
func (r *reader) readPositiveInt(at document.Spot, m map[string]any, key string, absent, most int) int {
	if m[key] == nil {
		return absent
	}
	n, err := strconv.Atoi(strings.TrimSpace(fmt.Sprint(m[key])))
	if err != nil || n < 1 || n > most {
		r.Fail(at.Key(key), "expected a whole number from 1 to %d", most)
		return absent
	}
	return n
}
