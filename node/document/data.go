package document

// A runbook can set a document's parameters to values that no person wrote: the output of a host,
// an event or stored data. This file calls such untrusted values "data", and checks that the
// document uses them only where they can neither run as code nor select a secret.
//
// Scripts are the hard case, because safety depends on where a reference stands: an argument of echo
// is harmless, but an argument of eval is not. checkScript replaces each reference to data with a
// unique placeholder, and then examines the shell syntax around the placeholders.

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// CheckData rejects a command whose document could execute one of the parameters named in data
// as code. parameters are those of the bound command. The result does not depend on the data
// values, except that they must not form a reference to a secret.
func CheckData(d *Document, parameters map[string][]string, data []string) error {
	data = slices.DeleteFunc(slices.Clone(data), func(name string) bool {
		// A parameter with a fixed set of values is safe. allowedValues does not restrict maps.
		p := d.Parameters[name]
		restricted := len(p.AllowedValues) > 0 && p.Type != StringMap && p.Type != MapList
		return p.Type == Boolean || restricted
	})
	if len(data) == 0 {
		return nil
	}

	find := CarriedBy(parameters)
	values, err := d.resolveValues(parameters, find)
	if err != nil {
		return err
	}

	for _, name := range data {
		kind := d.Parameters[name].Type
		holdsMaps := kind == StringMap || kind == MapList
		if holdsMaps && secretMark.MatchString(asText(values[name])) {
			return fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s: %v", name, errFormsSecret)
		}
	}

	c := dataCheck{
		resolver: resolver{doc: d, values: values, given: parameters, find: find, env: map[string]string{}},
		data:     data,
	}
	for i := range d.Steps {
		s := &d.Steps[i]
		for _, key := range slices.Sorted(maps.Keys(s.Inputs)) {
			if err := c.checkInput(s, key); err != nil {
				return fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s of the document: %s: %v", s.Name, key, err)
			}
		}
	}
	return nil
}

var errFormsSecret = errors.New("a value from a host, an event or stored data cannot refer to a secret")

type dataCheck struct {
	resolver
	data []string // names of the untrusted parameters
}

// firstUntrustedParameter returns the name of the first untrusted parameter (see c.data) that v refers to, or "".
func (c *dataCheck) firstUntrustedParameter(v any) string {
	var parts []any
	switch v := v.(type) {
	case string:
		for _, m := range reference.FindAllStringSubmatch(v, -1) {
			if slices.Contains(c.data, m[1]) {
				return m[1]
			}
		}
	case []any:
		parts = v
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			parts = append(parts, v[key])
		}
	}

	for _, part := range parts {
		if name := c.firstUntrustedParameter(part); name != "" {
			return name
		}
	}
	return ""
}

// checkInput rejects an input of a step that uses an untrusted parameter unsafely.
func (c *dataCheck) checkInput(s *Step, key string) error {
	v := s.Inputs[key]
	if err := loadStored(v, c.values, c.find); err != nil {
		return err
	}
	if s.isScript(key) {
		return c.checkScript(s, v, s.scriptShell())
	}

	name := c.firstUntrustedParameter(v)
	if name == "" {
		return nil
	}

	// Resource actions, which manage things such as files, accept data in most inputs. Those that were
	// added after feature level 6 (Late), and all other actions, must opt in.
	action := actions.All[s.Action]
	acceptsData := (action.Resource && !action.Late) || action.AcceptsData

	// Voters of earlier releases reject data in the commands of file steps for any action.
	_, isFileCommand := actions.All[ActionFile].ShellInputs[key]
	isCommand := s.isCommand(key) || isFileCommand
	switch {
	case s.takesSecret(key) && action.Resource:
		return c.checkSecrets(v)
	case s.Action == "fleet:runScript" && key == "environment":
		// Only the variables' names are checked here. checkScript checks how the script uses them.
		_, err := c.environment(s)
		return err
	case acceptsData && !isCommand && !slices.Contains(controlKeys, key):
		return nil
	}
	return fmt.Errorf("parameter %s comes from a host, an event or stored data, and cannot set this input: give the parameter allowedValues, or use a fixed value", name)
}

// checkSecrets rejects data that combines with the surrounding text to form a secret placeholder,
// such as {{fleet-secret:NAME:1}}, which the host would replace with the secret.
// It substitutes the values twice, the second time with a NUL on each side, and compares the results.
func (c *dataCheck) checkSecrets(v any) error {
	// A placeholder cannot contain NUL, so one that spans the edge of a value disappears in this copy.
	apart := c.resolver
	apart.values = maps.Clone(c.values)
	for _, name := range c.data {
		apart.values[name] = "\x00" + asText(c.values[name]) + "\x00"
	}

	actual := secretMark.FindAllString(asText(c.replace(v)), -1)
	separated := secretMark.FindAllString(asText(apart.replace(v)), -1)
	if !slices.Equal(actual, separated) {
		return errFormsSecret
	}
	return nil
}

// environment returns the names of the variables that the step's environment input sets from
// untrusted parameters.
func (c *dataCheck) environment(s *Step) (names []string, err error) {
	entries, _ := Strings(s.Inputs["environment"])
	for _, entry := range entries {
		parameter := c.firstUntrustedParameter(entry)
		if parameter == "" {
			continue
		}
		if !assignment.MatchString(entry) {
			return nil, fmt.Errorf("parameter %s comes from a host, an event or stored data, and cannot name a variable: write NAME={{ %s }}", parameter, parameter)
		}

		name, _, _ := strings.Cut(entry, "=")
		names = append(names, name)
	}
	return names, nil
}

// checkScript resolves a script with a placeholder for each data reference, and checks the
// shell context of each placeholder.
func (c *dataCheck) checkScript(s *Step, v any, sh shell) error {
	// Without any reference, a script can read data from its environment: in the variables that the
	// step sets, and in each parameter's own variable.
	variables, err := c.environment(s)
	if err != nil {
		return err
	}
	for _, name := range c.data {
		if c.doc.Parameters[name].Type != Integer {
			variables = append(variables, envVariableName(name))
		}
	}

	// Placeholders must differ from all text in the script and in the values that are pasted into it.
	inUse := []any{asText(v), asText(c.values)}
	placeholders := newMarks(inUse)
	tracker := &scriptData{marks: placeholders, variables: variables, pasted: true, tracking: TrackIndirect}

	lines, _ := Strings(v)
	marked := make([]any, len(lines))
	for i, line := range lines {
		if name := c.firstPasted(line); name != "" {
			return errUntrustedValue("parameter "+name, "the text of a script")
		}
		marked[i] = c.markUntrusted(line, tracker)
	}
	if len(tracker.untrusted) > maxScriptValues {
		return fmt.Errorf("the script has more than %d references to values that no person wrote", maxScriptValues)
	}

	// Substitute the trusted parameters too, because they can change the syntax around a placeholder.
	resolved, err := c.resolveScript(s, marked, sh)
	if err != nil {
		return err
	}
	resolvedLines, _ := Strings(resolved)
	script := strings.Join(resolvedLines, "\n") + "\n"

	isPowerShell := actions.All[s.Action].Shell == actions.PowerShell || c.replace(s.Inputs["shell"]) == "powershell"
	if isPowerShell {
		sh = powerShell
	}

	// First check the position of each placeholder, and then follow the values through variables.
	for i, unsafePlace := range sh.places(script, placeholders) {
		if unsafePlace != "" {
			return errUntrustedValue("{{ "+placeholders.names[i]+" }}", unsafePlace)
		}
	}
	return tracker.check(script, isPowerShell)
}

// firstPasted returns the first untrusted parameter that a script line inserts as text whatever
// its value is, or "". Integers are safe as text.
func (c *dataCheck) firstPasted(line string) string {
	for _, ref := range reference.FindAllString(line, -1) {
		name := c.firstUntrustedParameter(ref)
		p := c.doc.Parameters[name]
		if name == "" || p.Type == Integer {
			continue
		}

		becomesLines := p.Type == StringList && wholeReference.MatchString(line)
		if p.Interpolation == AsText || becomesLines {
			return name
		}
	}
	return ""
}

// markUntrusted returns line with a placeholder for each reference to an untrusted parameter
// other than an integer. It records the placeholders in d.
func (c *dataCheck) markUntrusted(line string, d *scriptData) string {
	return reference.ReplaceAllStringFunc(line, func(ref string) string {
		name := c.firstUntrustedParameter(ref)
		if name == "" || c.doc.Parameters[name].Type == Integer {
			return ref
		}
		nextMark := len(d.marks.names)
		d.untrusted = append(d.untrusted, nextMark)
		return d.marks.add(name)
	})
}

// Accept checks texts against the type and limits of a parameter, as for a command, and returns
// the value in JSON.
func (p Parameter) Accept(texts []string) (string, error) {
	v, err := p.parseValues(texts)
	if err == nil {
		err = p.checkLimits(v)
	}
	return asJSON(v), err
}
