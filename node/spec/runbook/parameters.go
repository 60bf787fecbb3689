package runbook

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// Inputs checks the parameters of a run. It returns every parameter and variable by the name
// that refers to it, with defaults filled in. Given values can be texts, as a person types
// them, or lists of texts. scope resolves the references in defaults.
func (rb *Runbook) Inputs(given map[string]Value, scope Scope) (map[string]Value, error) {
	invalid := func(format string, args ...any) *fleet.Error {
		return fleet.CodeErrorf(fleet.Invalid, "InvalidAutomationExecutionParametersException", format, args...)
	}

	names := slices.Sorted(maps.Keys(rb.Parameters))
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if !slices.Contains(names, name) {
			return nil, invalid("the runbook has no parameter %.64q", name).
				WithHint("available parameters: %s", cmp.Or(strings.Join(names, ", "), "none"))
		}
	}

	values := map[string]Value{}
	for _, name := range names {
		p := rb.Parameters[name]
		v, ok := given[name]
		var err error
		switch {
		case ok:
			v, err = convert(p, v)
		case p.Default == nil:
			return nil, invalid("parameter %s is required", name)
		default:
			v, err = initialValue(p, nil, scope)
		}
		if err != nil {
			return nil, invalid("parameter %s: %w", name, err).Because(fleet.BadParameter.For(name))
		}
		values[name] = v
	}

	// The default of a variable can refer to parameters, but not to other variables.
	parameters := maps.Clone(values)
	for _, name := range slices.Sorted(maps.Keys(rb.Variables)) {
		v, err := initialValue(rb.Variables[name], parameters, scope)
		if err != nil {
			return nil, invalid("variable %s: %w", name, err)
		}
		values["variable:"+name] = v
	}
	return values, nil
}

// initialValue evaluates a parameter's default. As in Command documents, the default is
// checked against the parameter's constraints only if it contains references.
func initialValue(p document.Parameter, parameters map[string]Value, scope Scope) (Value, error) {
	data, err := fromJSON(toJSON(p.Default))
	if err != nil {
		return Value{}, err
	}
	if len(referencesIn(data)) == 0 {
		return Value{Data: data}, nil
	}

	e := &evaluator{input: "default", scope: func(name string) (Value, error) {
		if v, ok := parameters[name]; ok {
			return v, nil
		}
		if scope == nil {
			return Value{}, errNotYetKnown
		}
		return scope(name)
	}}
	v := e.value(data)
	if e.err != nil {
		return Value{}, e.err
	}
	return convert(p, v)
}

// convert converts v to the type of p and checks it against p's constraints.
func convert(p document.Parameter, v Value) (Value, error) {
	if v.Data == nil {
		return Value{}, errors.New("the value is null")
	}

	texts := v.Texts()
	if len(texts) == 1 && p.Type == document.MapList { // a MapList can also be given as a single JSON array
		data, _ := fromJSON(texts[0]) // Accept reports invalid JSON below
		if list, ok := data.([]any); ok {
			texts = Value{Data: list}.Texts()
		}
	}

	text, err := p.Accept(texts)
	if err != nil {
		return Value{}, err
	}
	v.Data, err = fromJSON(text)
	return v, err
}

// Assign returns "variable:NAME" and the new value of an ActionVariable step.
func (s *Step) Assign(rb *Runbook, scope Scope) (string, Value, error) {
	e := &evaluator{scope: scope}
	written, _ := e.selectInput(s.Inputs, "Name").(string)
	name := strings.TrimPrefix(strings.Trim(written, "{} "), "variable:")
	p, ok := rb.Variables[name]
	if !ok {
		e.fail("the runbook has no variable %.64q", name)
	}

	v, err := convert(p, e.value(e.selectInput(s.Inputs, "Value")))
	e.check(err)
	if e.err != nil {
		return "", Value{}, e.err
	}
	return "variable:" + name, v, nil
}
