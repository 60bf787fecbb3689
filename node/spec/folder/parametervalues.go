package folder

// This file reads the Parameters of tasks and associations. A command passes each
// parameter as a list of strings, in which a map is JSON text. A file can have plain maps instead:
//
//	Parameters:
//	  Users: [{name: ann}, {name: bob, shell: /bin/bash}]
//
// An export writes such maps as JSON text, which clients of every release can read.

import (
	"strings"

	"fleet/node/lib/datafile"
)

// parameterValuesOf reads the values that are passed to a document.
func parameterValuesOf(key string, v *value) (map[string][]string, error) {
	return readParameters(key, v, func(name string, item *value) (string, error) {
		if item.Kind == datafile.Map {
			return string(item.JSON()), nil
		}
		if !isText(item) {
			return "", item.Errorf("parameter %.130s must be a string, a map, or a list of those", name)
		}
		return parameterText(name, item)
	})
}

// readParameters reads a map of parameters, each with one item or a list of them.
func readParameters(key string, v *value, read func(name string, item *value) (string, error)) (map[string][]string, error) {
	if v.Kind != datafile.Map {
		return nil, v.Errorf("%s must be a map of NAME: VALUE", key)
	}

	parameters := map[string][]string{}
	for _, p := range v.Pairs {
		parameters[p.Key] = []string{}
		for _, item := range listOf(p.Value) {
			text, err := read(p.Key, item)
			if err != nil {
				return nil, err
			}
			parameters[p.Key] = append(parameters[p.Key], text)
		}
	}
	return parameters, nil
}

// parameterText reads an item that must be a scalar.
func parameterText(name string, item *value) (string, error) {
	switch {
	case !isText(item):
		return "", item.Errorf("parameter %.130s must be a string or a list of strings", name)
	case item.Kind == datafile.Bool:
		return strings.ToLower(item.Text), nil // commands pass booleans in lower case
	}
	return item.Text, nil
}
