package document

// With the input "items: data", the items of forEach set no inputs. A file step uses their values
// instead: its template as .Item, and inputs such as path through references:
//
//	path: /etc/nginx/conf.d/{{ .Item.name }}.conf
//
// Those inputs are not templates, because voters also expand items, and must not execute anything.
// A host of release 0.5.0 rejects the input items.

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
)

const (
	inputItems  = "items"
	maxItemText = 4096 // bytes of an input that refers to an item
)

// itemTextInputs are the inputs that can refer to an item. No shell or pattern matcher reads them.
var itemTextInputs = []string{"path", "target", "owner", "group", "marker"}

// itemReference matches {{ .Item }}, {{ .Item.name }} and {{ .Item.tls.owner }}.
var itemReference = lazyregexp.New(`\{\{\s*\.Item((?:\.\w+)*)\s*\}\}`)

// An itemText is an input as a list of parts.
type itemText []itemTextPart

// An itemTextPart is a literal text, or else a reference.
type itemTextPart struct {
	literal   string
	reference string // such as ".Item.name"
}

func (s *Step) itemsAreData() bool { return s.inputWord(inputItems) == "data" }

// checkItemsInput validates the input items of a step that repeats.
func (s *Step) checkItemsInput() error {
	switch {
	case s.Inputs[inputItems] == nil:
		return nil
	case !s.itemsAreData():
		return errors.New("expected data")
	case !actions.All[s.Action].ChangesFiles():
		return errors.New("only the items of a file step can be data")
	}
	return nil
}

// splitItemTexts returns the inputs of an unresolved step that refer to an item. resolve substitutes
// parameters only afterward, so that a value cannot become such a reference.
func (s *Step) splitItemTexts(resolve func(string) string) map[string]itemText {
	texts := map[string]itemText{}
	for _, name := range itemTextInputs {
		written, _ := s.Inputs[name].(string)
		var text itemText
		for match := itemReference.FindStringSubmatch(written); match != nil; match = itemReference.FindStringSubmatch(written) {
			before, after, _ := strings.Cut(written, match[0])
			text = append(text, itemTextPart{literal: resolve(before)}, itemTextPart{reference: ".Item" + match[1]})
			written = after
		}
		if text != nil {
			texts[name] = append(text, itemTextPart{literal: resolve(written)})
		}
	}
	return texts
}

// inputsForData returns the inputs that refer to an item, with its values filled in.
func (s *Step) inputsForData(item any) (map[string]any, error) {
	texts := s.itemTexts
	if texts == nil { // lint expands the items of an unresolved step
		texts = s.splitItemTexts(func(text string) string { return text })
	}

	inputs := map[string]any{}
	for _, name := range itemTextInputs {
		filled := s.inputLine(name)
		if text, refers := texts[name]; refers {
			var err error
			if filled, err = text.fill(item); err != nil {
				return nil, fmt.Errorf("input %s: %w", name, err)
			}
			inputs[name] = filled
		}
		if strings.Contains(filled, "{{") && strings.Contains(filled, ".Item") {
			return nil, fmt.Errorf("input %s: write a reference as {{ .Item.KEY }}, without functions", name)
		}
	}
	return inputs, nil
}

func (t itemText) fill(item any) (string, error) {
	var filled strings.Builder
	for _, part := range t {
		text := part.literal
		if part.reference != "" {
			var err error
			if text, err = itemValue(item, part.reference); err != nil {
				return "", err
			}
		}

		filled.WriteString(text)
		if filled.Len() > maxItemText {
			return "", fmt.Errorf("the result exceeds %d bytes", maxItemText)
		}
	}
	return filled.String(), nil
}

// itemValue returns the text for a reference such as ".Item.name".
func itemValue(item any, reference string) (string, error) {
	value := item
	for _, key := range strings.Split(reference, ".")[2:] {
		m, _ := value.(map[string]any)
		value = m[key]
	}

	// An empty value or a dot would turn /srv/{{ .Item }} into the directory of all items.
	text, _ := Spelled(value).(string)
	name := path.Clean("/" + strings.TrimSpace(text))
	if name == "/" || slices.Contains(strings.Split(text, "/"), "..") {
		return "", fmt.Errorf(`%s must be a text or number that is not empty, "." or "/", and has no ".."`, clip(reference))
	}
	return text, nil
}

// checkDistinctPaths rejects items that would overwrite each other's file on every run.
func (s *Step) checkDistinctPaths(items []*Step) error {
	if s.Action != ActionFile && s.Action != ActionTree {
		return nil
	}

	numbers := map[string]int{}
	for i, item := range items {
		file := path.Clean(item.inputLine("path"))
		if earlier, taken := numbers[file]; taken {
			return fmt.Errorf("items %d and %d have the same path, %.200s; use {{ .Item.KEY }} in it, with a unique key", earlier, i+1, file)
		}
		numbers[file] = i + 1
	}
	return nil
}

// forTemplate returns a value as .Item provides it. A key whose value is null is missing, so that a
// template cannot print it, and a number such as 8.10 keeps its spelling.
func forTemplate(value any) any {
	switch v := value.(type) {
	case spelledNumber:
		return v.text
	case []any:
		list := make([]any, len(v))
		for i, element := range v {
			list[i] = forTemplate(element)
		}
		return list
	case map[string]any:
		m := map[string]any{}
		for key, element := range v {
			if element != nil {
				m[key] = forTemplate(element)
			}
		}
		return m
	}
	return value
}
