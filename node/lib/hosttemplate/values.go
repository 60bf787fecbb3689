package hosttemplate

// This file defines what a template can use: values such as {{.Name}}, and functions such as
// {{label "env" "dev"}}.
//
// Limiting a template's output does not limit its memory, because it can double a variable in a loop
// without printing it. So each function that builds text calls reserve, which adds an estimate of its
// memory to a total for the whole template. Such built-in functions are replaced for the same reason.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strconv"
	"strings"
	"text/template"

	"fleet/node/lib/lazyregexp"
)

// values is the dot of a template, which can call its exported methods.
type values struct {
	ctx        context.Context //nolint:containedctx // a template cannot pass one
	host       Host
	parameters map[string]any
	item       any             // nil unless the step repeats
	usedKeys   map[string]bool // the keys that the template names

	name   string // empty until Name has fetched the host's record
	labels map[string]string
	groups []Group // nil until hosts has fetched them
	built  int     // bytes that count toward maxBuilt
}

func (v *values) Name() (_ string, err error) {
	if v.name == "" {
		v.name, v.labels, err = v.host.Record(v.ctx)
	}
	return v.name, err
}

func (v *values) Labels() (map[string]string, error) {
	_, err := v.Name() // also fetches the labels
	return v.labels, err
}

func (v *values) Addresses() ([]string, error) { return v.host.Addresses() }

func (v *values) Address() (string, error) {
	all, err := v.host.Addresses()
	if len(all) == 0 {
		return "", errors.Join(errors.New("the host has no address"), err)
	}
	return all[0], err
}

// Facts returns the known attributes in the host's inventory tables instance and system.
func (v *values) Facts() (map[string]string, error) {
	facts := map[string]string{}
	for _, table := range []string{"instance", "system"} {
		rows, err := v.host.Inventory(v.ctx, table)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			maps.Copy(facts, row)
		}
	}
	maps.DeleteFunc(facts, func(_, value string) bool { return value == "" }) // unknown
	return facts, nil
}

func (v *values) Parameters() map[string]any { return v.parameters }

func (v *values) Item() (any, error) {
	if v.item == nil {
		return nil, errors.New(".Item requires the input forEach")
	}
	return v.item, nil
}

// functions returns the functions that a template can call. Some of them panic on a wrong argument, as
// in a division by zero or an index out of range. text/template turns such a panic into an error.
func (v *values) functions() template.FuncMap {
	functions := template.FuncMap{
		"param":     func(name string) (string, error) { return v.host.Parameter(v.ctx, name) },
		"inventory": func(table string) ([]map[string]string, error) { return v.host.Inventory(v.ctx, table) },
		"hosts":     v.hosts,
		"atLeast":   atLeast,
		"label":     v.label,
		"default":   defaultTo,
		"index":     index,
		"int":       integer,
		"add":       arithmetic(func(a, b int64) int64 { return a + b }),
		"mul":       arithmetic(func(a, b int64) int64 { return a * b }),
		"div":       arithmetic(func(a, b int64) int64 { return a / b }),
		"printf":    v.printf,
		"split":     v.split,
		"join":      v.join,
	}

	// These functions build text, so they count toward the memory limit.
	builders := map[string]func(...any) string{
		"print":    fmt.Sprint,
		"println":  fmt.Sprintln,
		"html":     template.HTMLEscaper,
		"js":       template.JSEscaper,
		"urlquery": template.URLQueryEscaper,
		"lower":    func(a ...any) string { return strings.ToLower(fmt.Sprint(a...)) },
		"upper":    func(a ...any) string { return strings.ToUpper(fmt.Sprint(a...)) },
	}
	for name, build := range builders {
		functions[name] = func(args ...any) (string, error) {
			if err := v.reserve(oneCopy, args...); err != nil {
				return "", err
			}
			return build(args...), nil
		}
	}
	return functions
}

func (v *values) split(separator, text string) ([]string, error) {
	const stringHeaderSize = 16 // at worst, each byte becomes a string of its own
	return strings.Split(text, separator), v.reserve(stringHeaderSize, text)
}

func (v *values) join(separator string, list any) (string, error) {
	var texts []string
	for _, item := range reflect.ValueOf(list).Seq2() {
		if err := v.reserve(oneCopy, separator, item); err != nil {
			return "", err
		}
		texts = append(texts, fmt.Sprint(item))
	}
	return strings.Join(texts, separator), nil
}

// oneCopy is the factor for reserve if a result is about as long as the arguments.
const oneCopy = 1

// reserve counts factor bytes of memory for each byte of a function's arguments. It also rejects
// arguments that contain a secret.
func (v *values) reserve(factor int, args ...any) error {
	for _, arg := range args {
		text := fmt.Sprint(arg)
		// A template sees only a placeholder for a secret, so a function would transform that instead.
		if strings.Contains(text, "{{fleet-secret:") {
			return errors.New("a secret can only be inserted as it is")
		}
		v.built += factor * (len(text) + 1) // an empty argument also has a cost
		if v.built > maxBuilt {
			return errLimit
		}
	}
	return nil
}

// largeWidth matches a verb whose width or precision has three digits, or comes from an argument.
var largeWidth = lazyregexp.New(`%[^a-zA-Z%]*(\*|\d{3})`)

func (v *values) printf(format string, args ...any) (string, error) {
	if largeWidth.MatchString(format) {
		return "", errors.New("a width must be a number below 100")
	}

	// Reserve for the worst case: four bytes such as %99s pad to 99, and each verb can repeat any
	// argument.
	const maxPaddingPerByte = 25
	maxRepeats := strings.Count(format, "%") + 1
	formatErr := v.reserve(maxPaddingPerByte, format)
	argsErr := v.reserve(maxRepeats, args...)
	if err := errors.Join(formatErr, argsErr); err != nil {
		return "", err
	}

	// Sprintf reports a mismatch only in its result, as in "%!d(string=x)". That marker proves nothing
	// if the format or an argument already contains it.
	text := fmt.Sprintf(format, args...)
	if strings.Contains(text, "%!") && !strings.Contains(format+fmt.Sprint(args...), "%!") {
		return "", fmt.Errorf("the format does not fit its arguments: %.80s", text)
	}
	return text, v.reserve(oneCopy, text)
}

// label returns a label, or the default if there is one.
func (v *values) label(key string, otherwise ...string) (string, error) {
	labels, err := v.Labels()
	if err != nil {
		return "", err
	}
	if value, ok := labels[key]; ok {
		return value, nil
	}
	if len(otherwise) != 1 {
		return "", fmt.Errorf("the host has no label %.80q", key)
	}
	return otherwise[0], nil
}

// index looks up each key in turn, so {{index m "a" 0}} is m["a"][0]. It replaces the built-in
// function, which accepts a missing key.
func index(collection any, keys ...any) (any, error) {
	for _, key := range keys {
		container := reflect.ValueOf(collection)
		if container.Kind() != reflect.Map {
			position := int(reflect.ValueOf(key).Int())
			collection = container.Index(position).Interface()
			continue
		}

		entry := container.MapIndex(reflect.ValueOf(key))
		if !entry.IsValid() {
			return nil, fmt.Errorf("map has no entry for key %.80q", key)
		}
		collection = entry.Interface()
	}
	return collection, nil
}

func integer(v any) (int64, error) {
	n, err := strconv.ParseInt(fmt.Sprint(v), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%.40q is not an integer", fmt.Sprint(v))
	}
	return n, nil
}

func arithmetic(operation func(a, b int64) int64) func(a, b any) (int64, error) {
	return func(a, b any) (int64, error) {
		x, err1 := integer(a)
		y, err2 := integer(b)
		if err := errors.Join(err1, err2); err != nil {
			return 0, err
		}
		return operation(x, y), nil
	}
}
