package folder

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
)

const (
	kindParameters = "parameters"
	plainString    = "String"
	stringList     = "StringList"
	secureString   = "SecureString"
)

var errNoValue = errors.New("missing value")

// UnknownKindError is the error for a file whose "kind:" this release does not know.
type UnknownKindError struct {
	Kind     string
	position string
}

func (e *UnknownKindError) Error() string {
	return fmt.Sprintf("%sunknown kind %.40q: expected %s", e.position, e.Kind, kinds())
}

// parseParameters reads a file with parameters.
func parseParameters(tree *value) ([]*Item, error) {
	kind := get(tree, "kind")
	if kind == nil {
		return nil, errors.New("unrecognized file: expected schemaVersion (for a document) or kind: " + kinds())
	}
	if !strings.EqualFold(textOf(kind), kindParameters) && !strings.EqualFold(textOf(kind), Parameter) {
		return nil, &UnknownKindError{Kind: textOf(kind), position: linePrefix(kind)}
	}

	var problems []error
	for _, p := range tree.Pairs {
		if !strings.EqualFold(p.Key, "kind") && !strings.EqualFold(p.Key, kindParameters) {
			problems = append(problems, fmt.Errorf("%sunknown key %.64q: expected kind or parameters", linePrefix(p.Value), p.Key))
		}
	}

	list := get(tree, kindParameters)
	if list == nil || list.Kind == datafile.Null {
		return nil, errors.Join(append(problems, errors.New("no parameters defined"))...) // probably a mistake, such as wrong indentation
	}
	if list.Kind != datafile.Map {
		return nil, fmt.Errorf("%sparameters must be NAME: VALUE pairs, one per line", linePrefix(list))
	}

	var items []*Item
	for _, p := range list.Pairs {
		item, err := parseParameter(p.Key, p.Value)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", linePrefix(p.Value), p.Key, err))
			continue
		}
		items = append(items, item)
	}
	return items, errors.Join(problems...)
}

// parseParameter parses one parameter: a scalar, a list, or a map with the value and its attributes.
func parseParameter(name string, v *value) (*Item, error) {
	item := &Item{Type: Parameter, Name: name, Line: int(v.Line)}
	content := v
	isString := false
	if v.Kind == datafile.Map {
		content = nil
		for _, p := range v.Pairs {
			switch strings.ToLower(p.Key) {
			case "value":
				content = p.Value
			case "type":
				switch {
				case strings.EqualFold(textOf(p.Value), stringList):
					item.set(AttributeType, stringList)
				case strings.EqualFold(textOf(p.Value), plainString):
					isString = true
				default:
					return nil, fmt.Errorf("invalid type %.40q: expected String or StringList", textOf(p.Value))
				}
			case "description":
				item.set(AttributeDescription, textOf(p.Value))
			case "pattern", "allowedpattern":
				item.set(AttributePattern, textOf(p.Value))
			default:
				return nil, fmt.Errorf("unknown key %.64q: expected value, type, description or pattern", p.Key)
			}
		}
	}

	if content == nil || content.Kind == datafile.Null {
		return nil, errNoValue
	}
	text, err := scalar(content)
	if err != nil {
		return nil, err
	}
	item.Content = []byte(text)

	switch {
	case content.Kind == datafile.List:
		item.set(AttributeType, stringList)
	case isString && CredentialKind(name, item.Content) != "": // for any other value, it is the default
		item.set(AttributeType, plainString)
	}
	return item, nil
}

// scalar returns the text of a value. A list is joined with commas, as SSM stores it.
func scalar(v *value) (string, error) {
	if isText(v) {
		return textOf(v), nil
	}
	if v.Kind != datafile.List {
		return "", errors.New("value must be a string or a list of strings")
	}

	parts := make([]string, len(v.Items))
	for i, e := range v.Items {
		if !isText(e) {
			return "", fmt.Errorf("list element %d is an object, a list or null: expected a string", i+1)
		}
		if strings.Contains(textOf(e), ",") {
			return "", errors.New("StringList elements cannot contain commas")
		}
		parts[i] = textOf(e)
	}
	return strings.Join(parts, ","), nil
}

func (i *Item) set(key, text string) {
	if text == "" {
		return
	}
	if i.Attributes == nil {
		i.Attributes = map[string]string{}
	}
	i.Attributes[key] = text
}

// attributeKeys are the keys of a parameter's attributes, in the order in which they are written.
var attributeKeys = []struct{ key, attribute string }{
	{"type", AttributeType},
	{"description", AttributeDescription},
	{"pattern", AttributePattern},
}

// formatParameters writes a file with parameters. The same parameters give the
// same bytes.
func formatParameters(items []*Item) []byte {
	var b bytes.Buffer
	b.WriteString("kind: " + kindParameters + "\n" + kindParameters + ":\n")
	for _, item := range sorted(items) {
		fmt.Fprintf(&b, "  %s:", quote(item.Name))
		if len(item.Attributes) == 0 {
			fmt.Fprintf(&b, " %s\n", quote(string(item.Content)))
			continue
		}

		fmt.Fprintf(&b, "\n    value: %s\n", quote(string(item.Content)))
		for _, a := range attributeKeys {
			if text := item.Attributes[a.attribute]; text != "" {
				fmt.Fprintf(&b, "    %s: %s\n", a.key, quote(text))
			}
		}
	}
	return b.Bytes()
}

// plainText matches strings whose characters need no quotes in YAML.
var plainText = lazyregexp.New(`^[A-Za-z/][A-Za-z0-9_./@%+=-]*(:[A-Za-z0-9_./@%+=-]+)*$`)

// quote formats s so that every YAML parser reads it back unchanged: unquoted if possible, and
// otherwise as a JSON string.
func quote(s string) string {
	if plainText.MatchString(s) {
		switch strings.ToLower(s) {
		case "true", "false", "yes", "no", "on", "off", "y", "n", "null":
			// Some YAML parsers read these as booleans or null.
		default:
			return s
		}
	}

	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(s); err != nil { // unreachable: a string always encodes
		panic(err)
	}
	return notYAML.ReplaceAllStringFunc(strings.TrimSuffix(b.String(), "\n"), func(c string) string {
		return fmt.Sprintf(`\u%04x`, []rune(c)[0])
	})
}

// notYAML matches the characters that JSON leaves unescaped, but YAML forbids or
// treats as a line break.
var notYAML = lazyregexp.New(`[\x{7f}-\x{9f}\x{feff}\x{fffe}\x{ffff}]`)
