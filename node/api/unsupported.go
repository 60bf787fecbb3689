package api

import (
	"strconv"

	"fleet/node/api/client"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// callerLevel returns the newest feature level that the caller can read, if it sent one.
func (c *call) callerLevel() (level uint32, known bool) {
	n, err := strconv.ParseUint(c.header.Get(client.LevelHeader), 10, 32)
	return uint32(n), err == nil
}

// unsupportedDefinitions returns the visible definitions that a folder can hold, but whose types
// are above a feature level. A client cannot ask for a type that it does not know, so without
// this list its export would look complete.
func unsupportedDefinitions(store *state.Store, s *scope.Scope, level uint32) (all []fleet.UnsupportedDefinition) {
	for _, t := range definition.Types {
		if t.Level <= level || t.Dir == "" {
			continue
		}

		listed := 0
		for _, d := range store.Definitions(t.Name, "", "", 0) {
			if d.Newest().Removed || !s.SeesDefinition(d.Type, d.Name) {
				continue
			}

			all = append(all, fleet.UnsupportedDefinition{Noun: t.Noun, Kind: t.Kind, Name: d.Name})
			listed++
			if listed == fleet.MaxNames {
				break
			}
		}
	}
	return all
}
