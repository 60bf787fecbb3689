package folder

// This file reads the Documents of a rule in a role file. Each is a name, or a map that also limits
// the document's versions and parameters, such as {Name: Restart-App, Parameters: {unit: [nginx]}}. A
// *value is a node of the parsed YAML or JSON. The parsers receive its key only to name it in errors.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
)

func documentRulesOf(_ string, v *value) (rules []fleet.DocumentRule, _ error) {
	for _, item := range listOf(v) {
		d, err := documentRuleOf(item)
		if err != nil {
			return nil, err
		}
		rules = append(rules, d)
	}
	return rules, nil
}

// documentRuleOf reads a document's name, or a map with the keys of fleet.DocumentRule.
func documentRuleOf(v *value) (d fleet.DocumentRule, err error) {
	if isText(v) {
		return fleet.DocumentRule{Name: v.Text}, nil
	}

	fields := fieldTable{
		{"Name", func(_ string, v *value) error {
			d.Name = textOf(v)
			return nil
		}},
		{"Parameters", requireMap(parseInto(&d.Parameters, allowedValuesOf))},
		{"SHA256", parseInto(&d.SHA256, digestsOf)},
		{"Includes", requireMap(parseInto(&d.Includes, includesOf))},
	}
	if err := fields.read(v); err != nil {
		return d, err
	}

	if len(d.Includes) > 0 && len(d.SHA256) == 0 {
		return d, v.Errorf("Includes requires SHA256: remove both to allow the current versions")
	}
	return d, nil
}

func requireMap(read keyReader) keyReader {
	return func(key string, v *value) error {
		if v.Kind != datafile.Map {
			return v.Errorf("%s must be a map; use {} for none", key)
		}
		return read(key, v)
	}
}

func allowedValuesOf(key string, v *value) (map[string][]string, error) {
	values, err := readParameters(key, v, parameterText)
	if err != nil {
		return nil, fmt.Errorf("%w; use [] to allow any value", err)
	}
	return values, nil
}

func digestsOf(key string, v *value) ([]string, error) {
	digests, err := textsOf(key, v)
	if err != nil {
		return nil, err
	}
	if len(digests) == 0 {
		return nil, v.Errorf("SHA256 is empty: remove the key to allow the current version")
	}
	return digests, nil
}

func includesOf(_ string, v *value) (map[string]string, error) {
	includes := map[string]string{}
	for _, p := range v.Pairs {
		includes[p.Key] = textOf(p.Value)
	}
	return includes, nil
}
