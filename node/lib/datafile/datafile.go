// Package datafile reads the YAML and JSON that users supply, and writes YAML. It is the
// only package that imports the YAML library.
//
// Time and memory are linear in the size of the input. Size, depth, the number of values
// and the expansion of aliases are checked while the tree is built, so a caller can walk
// the result without limits of its own. Scalars keep their spelling: 1.10 stays 1.10.
//
// Only the library's scanner is used (scan.go). Its parser takes quadratic time in the
// keys of a map and has no limits, so yaml.go parses the tokens.
package datafile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"fleet/node/lib/savedtext"
	"fleet/node/lib/storedtext"
)

// Limits that apply to every file.
const (
	MaxDepth  = 32
	MaxValues = 1_000_000

	maxAliased = 100_000 // values that aliases repeat

	// maxGrowth limits how many bytes a file may grow by when it is flattened, as during an
	// import: aliases are expanded, and each value is prefixed with its full key path.
	maxGrowth = 32 << 20
)

// Kind is the type of a value.
type Kind uint8

// Kinds of values.
const (
	Null Kind = iota
	Bool
	Integer // in any YAML notation, such as 0755 or 1_000
	Number  // any other YAML number, and every JSON number
	String
	List
	Map

	// These exist only until resolve has run.
	anchor   // Text names Items[0]
	alias    // Text names an anchor; Items[0] is its value
	mergeKey // <<
)

// Position is where something starts, counted from 1. It is zero if unknown.
type Position struct{ Line, Column int32 }

// Node is a value. A scalar can occur several times in a tree; a list or map occurs once.
type Node struct {
	Position
	Kind  Kind
	Text  string  // set for a scalar
	Items []*Node // set for a List
	Pairs []Pair  // set for a Map, in file order
}

// Pair is an entry of a Map.
type Pair struct {
	Position
	Key     string
	KeyKind Kind
	Value   *Node
}

// Format selects the syntax.
type Format uint8

// Formats.
const (
	Detect Format = iota // JSON if the file is a valid JSON object or array, otherwise YAML
	JSON
	YAML
)

// Options control Parse.
type Options struct {
	Format    Format
	MaxSize   int // in bytes; required
	MaxValues int // 0 means MaxValues

	// Repeats keeps repeated keys and joins the maps of several YAML documents.
	Repeats bool

	// Frozen reads YAML exactly as release 0.2.0 did, including its mistakes, and decodes it with
	// storedtext. Stored content needs it, because every host must see the same values.
	Frozen bool
}

// Error is a problem at a position in the file.
type Error struct {
	Position
	Text  string
	limit bool // the file exceeds a limit, so its syntax may be correct
}

// Error prefixes the text with the line number, unless it already starts with one.
func (e *Error) Error() string {
	if e.Line == 0 || strings.HasPrefix(e.Text, "line ") {
		return e.Text
	}
	return fmt.Sprintf("line %d: %s", e.Line, e.Text)
}

// Errorf returns an *Error at p.
func (p Position) Errorf(format string, args ...any) error {
	return &Error{Position: p, Text: fmt.Sprintf(format, args...)}
}

func (p Position) errOverLimit(format string, args ...any) error {
	return &Error{Position: p, Text: fmt.Sprintf(format, args...), limit: true}
}

// Parse reads a file in any encoding that savedtext accepts. A YAML file without content
// gives a Null without a position.
func Parse(b []byte, o Options) (*Node, error) {
	if len(b) > o.MaxSize {
		return nil, fmt.Errorf("too large: %d bytes, the limit is %d", len(b), o.MaxSize)
	}
	decode := savedtext.Decode
	if o.Frozen {
		decode = storedtext.Decode
	}
	text, err := decode(b)
	if err != nil {
		return nil, err
	}

	o.MaxValues = cmp.Or(o.MaxValues, MaxValues)
	root, err := parse(text, o)
	if err != nil {
		if line := savedtext.ConflictLine(string(text)); line > 0 {
			return nil, Position{int32(line), 1}.Errorf("unresolved merge conflict")
		}

		// A copy-and-paste mistake is more useful to report than the syntax error that it causes.
		if startErr := checkStart(text); startErr != nil {
			err = startErr
		}
		return nil, ExplainSpace(text, err)
	}
	if root.Kind == String { // YAML parses a // comment and the JSON below it as a single string
		if err := checkStart(text); err != nil {
			return nil, err
		}
	}

	// The second pass expands YAML's aliases and merge keys, and checks for repeated keys.
	r := resolver{
		budget:  budget{max: o.MaxValues},
		Options: o,
		bytes:   len(text) + maxGrowth,
		anchors: map[string]*Node{},
	}
	const depth, pathLength = 0, 0 // of the root
	return r.resolve(root, depth, pathLength)
}

// bracketed reports whether text starts as a JSON object or array does.
func bracketed(text []byte) bool {
	text = bytes.TrimLeft(text, " \t\r\n")
	return len(text) > 0 && (text[0] == '{' || text[0] == '[')
}

// parse builds the tree with the parser for o.Format. With Detect, text that starts with a bracket is
// tried as JSON first, and then as YAML, which also has forms such as {a: 1}.
func parse(text []byte, o Options) (*Node, error) {
	detectedYAML := o.Format == Detect && !bracketed(text)
	if o.Format == YAML || detectedYAML {
		return parseYAML(text, o)
	}

	root, err := parseJSON(text, o)
	if err == nil {
		return root, nil
	}
	jsonErr, ok := errors.AsType[*Error](err)
	badSyntax := ok && !jsonErr.limit
	if o.Format == JSON || !badSyntax {
		return nil, err
	}

	// If both parsers fail, the one that got further probably has the intended format, so report its
	// error. JSON wins a tie.
	root, err = parseYAML(text, o)
	if yamlErr, ok := errors.AsType[*Error](err); ok && !jsonErr.before(yamlErr.Position) {
		err = jsonErr.Errorf("invalid JSON or YAML: %s", strings.TrimPrefix(jsonErr.Text, "JSON: "))
	}
	return root, err
}

// budget counts the values of a tree.
type budget struct{ used, max int }

// take counts one more value. It fails if that value is nested too deeply, or exceeds the budget.
func (b *budget) take(at Position, depth int) error {
	b.used++
	switch {
	case depth > MaxDepth:
		return at.errOverLimit("nested more than %d levels deep", MaxDepth)
	case b.used > b.max:
		return at.errOverLimit("more than %d values", b.max)
	}
	return nil
}

const (
	noBreakSpace = "\u00a0"
	spaceAdvice  = "line %d has a no-break space (U+00A0), as copied from a web page: replace it with a normal space"
)

// misplacedSpace matches a no-break space in indentation or after a separator.
var misplacedSpace = regexp.MustCompile(`(?m)(?:^[ \t-]*|[:,\[{] *)\x{A0}`)

// ExplainSpace adds a likely cause to the error for a rejected file: a no-break space
// where the syntax needs a space. Without one, it returns err.
func ExplainSpace(b []byte, err error) error {
	var e *Error
	if errors.As(err, &e) && (e.limit || strings.Contains(e.Text, "no-break space")) {
		return err // the syntax is not the problem, or the error already has this advice
	}

	// b can be a stored document, whose errors must be the same in every release.
	text, _ := storedtext.UTF8(b) // nil if it is not text
	if !bytes.Contains(text, []byte(noBreakSpace)) {
		return err
	}
	match := misplacedSpace.FindIndex(text)
	if match == nil {
		return err
	}
	beforeSpace := text[:match[1]-len(noBreakSpace)] // the match ends with the space
	at := Position{Line: 1, Column: 1}.advance(beforeSpace)
	return at.Errorf(spaceAdvice+" (%v)", at.Line, err)
}

// checkStart fails if text starts with a Markdown fence or a // comment, which are common
// copy-and-paste mistakes.
func checkStart(text []byte) error {
	start := bytes.TrimLeft(text, " \t\r\n")
	at := Position{Line: 1, Column: 1}.advance(text[:len(text)-len(start)])
	switch {
	case bytes.HasPrefix(start, []byte("```")):
		return at.Errorf("remove the Markdown fence (```) around the text")
	case bytes.HasPrefix(start, []byte("// ")):
		return at.Errorf("JSON and YAML have no // comments: remove this line")
	}
	return nil
}

// before reports whether p is earlier in the file than q.
func (p Position) before(q Position) bool {
	if p.Line != q.Line {
		return p.Line < q.Line
	}
	return p.Column < q.Column
}

// advance returns the position after text, which starts at p.
func (p Position) advance(text []byte) Position {
	for _, c := range text {
		switch {
		case c == '\n':
			p = Position{p.Line + 1, 1}
		case utf8.RuneStart(c):
			p.Column++
		}
	}
	return p
}
