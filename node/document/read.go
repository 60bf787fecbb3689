package document

// This file parses a Command document and reads its top-level keys. The text is first decoded into a
// tree of maps and lists. A reader then builds the Document from that tree, and collects all problems
// instead of stopping at the first. A spot is the path and position of a value in the text.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// Problem is an error or warning about a document.
type Problem struct {
	Line, Column int    // 1-based; 0 if the position is unknown
	Where        string // such as "mainSteps[0].inputs.runCommand"; "" for the whole document
	Text         string // the message
	Warning      bool   // the document is still valid
	Advice       bool   // a warning about something that is often intended; --strict accepts it
}

// String formats the problem on one line: "12:5: parameters.Days: ...".
func (p Problem) String() string {
	text := p.Text
	if p.Where != "" {
		text = p.Where + ": " + text
	}
	if p.Line > 0 {
		text = fmt.Sprintf("%d:%d: %s", p.Line, p.Column, text)
	}
	return text
}

// maxShown is the maximum number of problems listed in an error.
const maxShown = 10

// Parse parses a document as JSON if it starts with a brace, and as YAML otherwise. An error
// has kind Invalid (TooLarge above MaxContent) and lists the errors that Read reports.
func Parse(content []byte) (*Document, error) {
	d, problems := read(content)
	if d != nil {
		return d, nil
	}

	kind, code := fleet.Invalid, codeContent
	if len(content) > MaxContent {
		kind, code = fleet.TooLarge, codeSize
	}

	var all []string
	for _, p := range problems {
		if p.Warning {
			continue
		}
		if p.Where == "schemaVersion" {
			code = codeVersion
		}
		all = append(all, p.String())
	}

	if n := len(all) - maxShown; n > 0 {
		all = append(all[:maxShown], fmt.Sprintf("and %d more", n))
	}
	return nil, fleet.CodeErrorf(kind, code, "document: %s", strings.Join(all, "; "))
}

// Read parses a document and returns all errors and warnings in line order. The document is
// nil if there are errors.
func Read(content []byte) (*Document, []Problem) {
	d, problems := read(content)
	if d != nil {
		for i := range d.Steps {
			d.Steps[i].suggestKeys(problems)
		}
		problems = slices.Concat(problems, d.lint(), d.lintCheck())
		sortProblems(problems)
	}
	return d, problems
}

func sortProblems(problems []Problem) {
	slices.SortStableFunc(problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
}

// readTree calls parseTree after checking the size limit, and converts its error to a Problem.
func readTree(content []byte) (any, *place, []Problem) {
	if len(content) > MaxContent {
		return nil, nil, []Problem{{Text: fmt.Sprintf("too large: %d bytes, the limit is %d", len(content), MaxContent)}}
	}
	tree, at, err := parseTree(content)
	if err != nil {
		p := Problem{Text: err.Error()}
		var syntaxErr *syntaxError
		if errors.As(err, &syntaxErr) {
			p.Line, p.Column = syntaxErr.line, syntaxErr.column
		}
		return nil, nil, []Problem{p}
	}
	return tree, at, nil
}

func read(content []byte) (*Document, []Problem) {
	tree, at, problems := readTree(content)
	if problems != nil {
		return nil, problems
	}

	r := &reader{}
	d := r.document(spot{at: at}, tree)
	sortProblems(r.problems)
	if slices.ContainsFunc(r.problems, func(p Problem) bool { return !p.Warning }) {
		return nil, r.problems
	}
	return d, r.problems
}

var (
	parameterName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9]{1,128}$`) })
	actionName    = lazyregexp.New(`^[a-zA-Z]+:[a-zA-Z0-9]+$`)
)

// schemas lists the schema versions of Command documents. The 2.0.x versions are equivalent.
var schemas = []string{"1.2", "2.0", "2.0.1", "2.0.2", "2.0.3", "2.2"}

// otherSchemas lists the schema versions of other document types.
var otherSchemas = map[string]string{"0.3": "an Automation runbook", "1.0": "a Session document"}

func (r *reader) document(s spot, tree any) *Document {
	m := r.object(s, tree)
	if m == nil {
		return nil
	}

	d := &Document{SchemaVersion: schemaVersionText(m["schemaVersion"]), Parameters: map[string]Parameter{}}

	// The key that holds the steps depends on the schema. The other schemas' key only causes a warning.
	stepsKey, otherStepsKey := "mainSteps", "runtimeConfig"
	if d.SchemaVersion == "1.2" {
		stepsKey, otherStepsKey = "runtimeConfig", "mainSteps"
	}

	d.sources = readSources(m[sourcesKey])
	delete(m, sourcesKey) // so that checkKeys neither reports nor suggests this key
	known := []string{"schemaVersion", "description", "parameters", stepsKey, "idempotent"}
	r.checkKeys(s, m, known, []string{otherStepsKey})
	d.Description = r.text(s, m, "description")

	if !slices.Contains(schemas, d.SchemaVersion) {
		text := fmt.Sprintf("unknown version %.20q", d.SchemaVersion)
		if m["schemaVersion"] == nil {
			text = "missing"
		} else if kind := otherSchemas[d.SchemaVersion]; kind != "" {
			text = fmt.Sprintf("%s is %s, which hosts cannot run", d.SchemaVersion, kind)
		}
		r.fail(s.key("schemaVersion"), "%s: Command documents use \"1.2\", \"2.0\" or \"2.2\"", text)
		return nil // other schemas have different keys
	}

	if v, there := m["idempotent"]; there {
		b, ok := v.(bool)
		if !ok {
			r.fail(s.key("idempotent"), "expected true or false, got %s", kindOf(v))
		}
		d.Idempotent = b
	}

	if v, there := m["parameters"]; there {
		parameters := r.object(s.key("parameters"), v)
		if len(parameters) > MaxParameters {
			r.fail(s.key("parameters"), "too many parameters: %d, the limit is %d", len(parameters), MaxParameters)
			return nil
		}
		r.declareParameters(s.key("parameters"), d, parameters)
	}

	if d.SchemaVersion == "1.2" {
		r.readRuntimeConfig(s.key("runtimeConfig"), d, m["runtimeConfig"])
	} else {
		r.readSteps(s.key("mainSteps"), d, m["mainSteps"])
	}
	return d
}

// schemaVersionText returns the value of schemaVersion as text, or "" if it has the wrong type.
func schemaVersionText(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case float64: // an unquoted YAML value is parsed as a number
		return strconv.FormatFloat(v, 'f', 1, 64)
	case spelledNumber:
		return strconv.FormatFloat(v.value, 'f', 1, 64)
	}
	return ""
}

func (r *reader) declareParameters(s spot, d *Document, parameters map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if !parameterName().MatchString(name) {
			r.fail(s.key(name), "a parameter name must be 1 to 128 letters and digits")
		}
		if IsCarried(name) {
			r.fail(s.key(name), "this name is reserved by fleet")
		}
		d.Parameters[name] = r.parameter(s.key(name), parameters[name])
	}
}
