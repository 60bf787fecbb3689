package folder

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const (
	kindParameters = "parameters"
	stringList     = "StringList"
	secureString   = "SecureString"
)

var errNoValue = errors.New("it has no value")

// parameters reads a file with parameters.
func parameters(tree *value) ([]*Item, error) {
	kind := tree.get("kind")
	if kind == nil {
		return nil, errors.New("it has neither schemaVersion, as documents have, nor kind: parameters")
	}
	if !strings.EqualFold(kind.text, kindParameters) && !strings.EqualFold(kind.text, Parameter) {
		return nil, fmt.Errorf("%skind %.40q is not known: there are %s and %s", kind.at(), kind.text, kindParameters, kindGrants)
	}
	var problems []error
	for _, p := range tree.table {
		if !strings.EqualFold(p.key, "kind") && !strings.EqualFold(p.key, kindParameters) {
			problems = append(problems, fmt.Errorf("%sunknown key %.64q: there are kind and parameters", p.value.at(), p.key))
		}
	}
	list := tree.get(kindParameters)
	if list == nil || list.null {
		return nil, errors.Join(append(problems, errors.New("it names no parameters"))...) // a slip, such as a wrong indent
	}
	if list.isText || list.isList {
		return nil, fmt.Errorf("%sparameters are written as NAME: VALUE, one a line", list.at())
	}
	var items []*Item
	for _, p := range list.table {
		item, err := parameter(p.key, p.value)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", p.value.at(), p.key, err))
			continue
		}
		items = append(items, item)
	}
	return items, errors.Join(problems...)
}

// parameter reads one parameter: a value, a list, or a table with more.
func parameter(name string, v *value) (*Item, error) {
	item := &Item{Type: Parameter, Name: name, Line: v.line}
	content := v
	if !v.isText && !v.isList && !v.null {
		content = nil
		for _, p := range v.table {
			switch strings.ToLower(p.key) {
			case "value":
				content = p.value
			case "type":
				switch {
				case strings.EqualFold(p.value.text, stringList):
					item.set(AttributeType, stringList)
				case !strings.EqualFold(p.value.text, "String"):
					return nil, fmt.Errorf("type %.40q is neither String nor StringList", p.value.text)
				}
			case "description":
				item.set(AttributeDescription, p.value.text)
			case "pattern", "allowedpattern":
				item.set(AttributePattern, p.value.text)
			default:
				return nil, fmt.Errorf("unknown key %.64q: there are value, type, description and pattern", p.key)
			}
		}
	}
	if content == nil || content.null {
		return nil, errNoValue
	}
	text, err := content.scalar()
	if err != nil {
		return nil, err
	}
	if content.isList {
		item.set(AttributeType, stringList)
	}
	item.Content = []byte(text)
	return item, nil
}

// scalar is the text of a value, or that of a list, joined by commas as SSM
// keeps it.
func (v *value) scalar() (string, error) {
	if v.isText {
		return v.text, nil
	}
	if !v.isList {
		return "", errors.New("its value is neither text nor a list of texts")
	}
	parts := make([]string, len(v.list))
	for i, e := range v.list {
		if !e.isText {
			return "", fmt.Errorf("element %d of the list is an object, a list or null, and a parameter can list only texts", i+1)
		}
		if strings.Contains(e.text, ",") {
			return "", errors.New("a StringList has texts without commas")
		}
		parts[i] = e.text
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
		for _, a := range []struct{ key, attribute string }{
			{"type", AttributeType}, {"description", AttributeDescription}, {"pattern", AttributePattern},
		} {
			if text := item.Attributes[a.attribute]; text != "" {
				fmt.Fprintf(&b, "    %s: %s\n", a.key, quote(text))
			}
		}
	}
	return b.Bytes()
}

// plainText is text that needs no quotes in YAML and is taken for nothing else.
var plainText = regexp.MustCompile(`^[A-Za-z/][A-Za-z0-9_./@%+=-]*(:[A-Za-z0-9_./@%+=-]+)*$`)

// quote writes text so that every YAML reader gives it back: as it is, or in
// the double quotes of JSON, which YAML has too.
func quote(s string) string {
	if plainText.MatchString(s) {
		switch strings.ToLower(s) {
		case "true", "false", "yes", "no", "on", "off", "y", "n", "null":
		default:
			return s
		}
	}
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(s); err != nil { // a string always can be
		panic(err)
	}
	return notYAML.ReplaceAllStringFunc(strings.TrimSuffix(b.String(), "\n"), func(c string) string {
		return fmt.Sprintf(`\u%04x`, []rune(c)[0])
	})
}

// notYAML matches the characters that JSON leaves unescaped, but YAML forbids or
// treats as a line break.
var notYAML = regexp.MustCompile(`[\x{7f}-\x{9f}\x{feff}\x{fffe}\x{ffff}]`)
