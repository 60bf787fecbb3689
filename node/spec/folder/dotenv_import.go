package folder

// This file turns the parsed assignments of a .env file into parameters. Its warnings never quote a
// value, which may be a password.

import (
	"maps"
	"slices"

	"fleet/node/lib/datafile"
)

// importEnv imports the assignments of a .env file. The last one of a name wins.
func (im *Import) importEnv(source string, entries []envEntry) {
	last := map[string]envEntry{}
	for _, e := range entries {
		last[e.name] = e
	}

	for _, e := range entries {
		// URL=db://app:$PASSWORD@db contains a copy of PASSWORD, so it is a secret if that is one.
		for _, name := range slices.Sorted(maps.Keys(e.uses)) {
			if used := e.uses[name]; used != "" {
				equal := used == e.value
				im.recordCopy(im.prefixed(name), im.prefixed(e.name), equal)
			}
		}
		for _, doubt := range e.warnings {
			im.warn("check the value; single quotes keep it exactly as written", "%s: line %d: %.100s: %s", source, e.line, e.name, doubt)
		}

		// One line can assign a name twice, so the line number alone does not identify the winner.
		// An earlier assignment of the same value needs no warning.
		switch winner := last[e.name]; {
		case winner.line == e.line && winner.value == e.value:
			v := &value{Kind: datafile.String, Text: e.value, Position: datafile.Position{Line: int32(e.line)}}
			im.importParameter(source, e.name, v, notSecret)
		case winner.value != e.value:
			im.warn("remove the line that you do not want", "%s: line %d: %.100s is overridden on line %d", source, e.line, e.name, winner.line)
		}
	}
}
