package defverbs

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/operator"
)

// settings is an object as a flat list. A key is the path of a field in the object's file, such as
// "Tasks.patch.MaxErrors". Fields that are not set are absent.
type settings map[string]string

// resolvedFields are filled in when an object is stored, so they are not settings.
var resolvedFields = []string{"Pinned", "InstanceIds", "ExcludeIds", "SHA256", "Includes", "Priority"}

// hiddenValue is shown for a setting that has no value to show.
const hiddenValue = "set"

func settingsOf(object any) (settings, error) {
	encoded, err := json.Marshal(object)
	if err != nil {
		return nil, err
	}
	var tree any
	if err := json.Unmarshal(encoded, &tree); err != nil {
		return nil, err
	}

	s := settings{}
	s.add("", tree)
	return s, nil
}

func (s settings) add(path string, value any) {
	below := func(name string) string { return strings.TrimPrefix(path+"."+name, ".") }

	switch value := value.(type) {
	case nil:
	case map[string]any:
		for name, field := range value {
			if !slices.Contains(resolvedFields, name) {
				s.add(below(name), field)
			}
		}
	case []any:
		if len(value) > 0 && !isObject(value[0]) {
			s[path] = strings.Join(operator.Map(value, func(item any) string { return fmt.Sprint(item) }), ", ")
			return
		}
		for i, item := range value {
			s.addItem(below, i, item)
		}
	default:
		if text := fmt.Sprint(value); text != "" {
			s[path] = text
		}
	}
}

func isObject(value any) bool {
	_, ok := value.(map[string]any)
	return ok
}

// addItem adds an item of a list, such as a task or a label, under its name or else its position. An item that has
// nothing but its name is a setting too: a label without values narrows a selection.
func (s settings) addItem(pathOf func(name string) string, index int, item any) {
	fields, _ := item.(map[string]any) // add has checked the type
	path := pathOf(strconv.Itoa(index + 1))
	for _, field := range []string{"Name", "Key", "Group"} {
		if name, ok := fields[field].(string); ok {
			path = pathOf(name)
			delete(fields, field)
			break
		}
	}

	count := len(s)
	s.add(path, fields)
	if len(s) == count {
		s[path] = hiddenValue
	}
}

// has reports whether s has a setting with this value.
func (s settings) has(path, value string) bool {
	own, ok := s[path]
	return ok && own == value
}

// differences describes each setting that differs in newer, in alphabetical order.
func (s settings) differences(newer settings) (lines []string) {
	all := maps.Clone(s)
	maps.Copy(all, newer)
	for _, path := range slices.Sorted(maps.Keys(all)) {
		unchanged := s.has(path, all[path]) && newer.has(path, all[path])
		if unchanged {
			continue
		}

		before, after := s.valueText(path), newer.valueText(path)
		if before == after {
			lines = append(lines, path+": changed")
		} else {
			lines = append(lines, fmt.Sprintf("%s: %s -> %s", path, before, after))
		}
	}
	return lines
}

// valueText returns a value for display. It hides long values, and those that can contain a password.
func (s settings) valueText(path string) string {
	const maxShown = 60
	value, ok := s[path]
	sensitive := slices.ContainsFunc(strings.Split(path, "."), func(name string) bool {
		return slices.Contains([]string{"Parameters", "Script", "Before", "After", "Health", "URL", "Proxy"}, name)
	})

	switch {
	case !ok:
		return "none"
	case sensitive || len(value) > maxShown || strings.Contains(value, "\n"):
		return hiddenValue
	}
	return value
}
