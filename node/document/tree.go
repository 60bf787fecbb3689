package document

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"fleet/node/lib/datafile"
	"fleet/node/lib/storedtext"
)

// maxNodes limits the values of a tree. An alias counts each time it is used.
const maxNodes = 20_000

// place is the source position of a value and of its children. Unknown positions are nil or 0.
type place struct {
	line, column int
	keys         map[string]*place
	items        []*place
}

// syntaxError is a JSON or YAML syntax error with its position.
type syntaxError struct {
	line, column int
	text         string
}

func (e *syntaxError) Error() string { return e.text }

// parseTree reads JSON or YAML into a tree of nil, bool, int64, float64, spelledNumber,
// string, []any and map[string]any. Both refuse keys that occur twice.
func parseTree(content []byte) (any, *place, error) {
	content, err := storedtext.Decode(content)
	if err != nil {
		return nil, nil, err
	}
	if bytes.IndexByte(content, 0) >= 0 {
		return nil, nil, errors.New("not a text file: it contains NUL bytes")
	}

	if bytes.HasPrefix(bytes.TrimLeft(content, " \t\r\n"), []byte("{")) {
		return parseJSON(content)
	}
	v, at, err := parseYAML(content)
	if err != nil {
		return v, at, err
	}

	// A no-break space looks like indentation, but YAML does not read it as such.
	const noBreakSpace = '\u00a0'
	if bytes.ContainsRune(content, noBreakSpace) && bytes.Contains(content, []byte("schemaVersion")) {
		return v, at, checkSpaces(content, v, at)
	}
	return v, at, nil
}

// checkSpaces reports a misplaced no-break space as the cause if the document is invalid. YAML
// treats one as part of a key or value, so it is not an error in a valid document.
func checkSpaces(content []byte, tree any, at *place) error {
	if SchemaOf(tree) == RunbookSchema {
		return nil // runbooks are validated in ReadWith instead
	}

	r := &reader{}
	r.document(spot{at: at}, tree)
	sortProblems(r.problems)
	i := slices.IndexFunc(r.problems, func(p Problem) bool { return !p.Warning })
	if i < 0 {
		return nil
	}

	firstError := errors.New(r.problems[i].String())
	explained := datafile.ExplainSpace(content, firstError)
	var e *datafile.Error
	if !errors.As(explained, &e) {
		return nil
	}
	return &syntaxError{int(e.Line), int(e.Column), e.Text}
}

// Tree reads a text of JSON or YAML, within the limits of a document, into values of
// nil, bool, int64, float64, string, []any and map[string]any. A number such as 1.10
// has a type of its own that keeps the spelling.
func Tree(content []byte) (any, error) {
	if len(content) > MaxContent {
		return nil, fmt.Errorf("too large: %d bytes, the limit is %d", len(content), MaxContent)
	}

	v, _, err := parseTree(content)
	var syntaxErr *syntaxError
	if errors.As(err, &syntaxErr) {
		err = datafile.Position{Line: int32(syntaxErr.line)}.Errorf("%s", syntaxErr.text)
	}
	return v, err
}

func parseJSON(content []byte) (any, *place, error) { return parseAs(datafile.JSON, content) }

// parseYAML parses YAML after trimming trailing white space, even if that belongs to a final
// "|+" block scalar.
func parseYAML(content []byte) (any, *place, error) {
	return parseAs(datafile.YAML, trimYAML(content))
}

func trimYAML(content []byte) []byte {
	return slices.Concat(bytes.TrimRight(content, " \t\r\n"), []byte("\n"))
}

func parseNodes(format datafile.Format, content []byte) (*datafile.Node, error) {
	return datafile.Parse(content, datafile.Options{Format: format, MaxSize: len(content), MaxValues: maxNodes, Frozen: true})
}

// parseAs parses content in the given format. The caller must enforce the size limit.
func parseAs(format datafile.Format, content []byte) (any, *place, error) {
	root, err := parseNodes(format, content)
	if err != nil {
		return nil, nil, asSyntaxError(err)
	}
	if root.Line == 0 { // lines count from 1, so no text produced this node
		return nil, nil, errors.New("the content is empty")
	}

	v, at, err := convertNode(root)
	if err != nil {
		return nil, nil, asSyntaxError(err)
	}
	return v, at, nil
}

// asSyntaxError converts an error of package datafile to a syntaxError, and returns others unchanged.
func asSyntaxError(err error) error {
	var e *datafile.Error
	if errors.As(err, &e) {
		return &syntaxError{int(e.Line), int(e.Column), e.Text}
	}
	return err
}

// convertNode converts a node to Go values.
func convertNode(n *datafile.Node) (any, *place, error) {
	at := &place{line: int(n.Line), column: int(n.Column)}
	switch n.Kind {
	case datafile.Null:
		return nil, at, nil
	case datafile.Bool:
		b, err := strconv.ParseBool(n.Text)
		return b, at, err
	case datafile.Integer, datafile.Number:
		v, err := number(n)
		return v, at, err

	case datafile.List:
		list := make([]any, 0, len(n.Items))
		for _, item := range n.Items {
			v, inner, err := convertNode(item)
			if err != nil {
				return nil, nil, err
			}
			list = append(list, v)
			at.items = append(at.items, inner)
		}
		return list, at, nil

	case datafile.Map:
		m := make(map[string]any, len(n.Pairs))
		at.keys = make(map[string]*place, len(n.Pairs))
		for _, p := range n.Pairs {
			if p.KeyKind != datafile.String {
				return nil, nil, p.Errorf("a key must be a string: put it in quotes")
			}
			v, inner, err := convertNode(p.Value)
			if err != nil {
				return nil, nil, err
			}
			inner.line, inner.column = int(p.Line), int(p.Column) // report the key's position, which is easier to find
			m[p.Key] = v
			at.keys[p.Key] = inner
		}
		return m, at, nil
	}
	return n.Text, at, nil
}

// number converts a numeric node to an int64 or a float64. If a float64 would print differently,
// as 1.10 does, it returns a spelledNumber. Integers such as 0644 and 0x1F are rejected.
func number(n *datafile.Node) (any, error) {
	i, err := strconv.ParseInt(n.Text, 10, 64)
	fitsInt := err == nil
	plainDecimal := fitsInt && strconv.FormatInt(i, 10) == n.Text
	if n.Kind == datafile.Integer && !plainDecimal {
		return nil, n.Errorf("%.40s: write numbers in plain decimal digits, and strings in quotes", n.Text)
	}
	if fitsInt {
		return i, nil
	}

	f, err := strconv.ParseFloat(n.Text, 64)
	if err != nil || math.IsInf(f, 0) || math.IsNaN(f) {
		return nil, n.Errorf("the number %.40s is out of range", n.Text)
	}
	if asJSON(f) != n.Text {
		return spelledNumber{n.Text, f}, nil
	}
	return f, nil
}
