package associationapi

import (
	"fmt"

	"fleet/node/api/scope"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/distributor"
	"fleet/node/spec/verdict"
	"fleet/raftfsm/state"
)

// staleReason names the inputs of an association's active revision that have changed, or returns "".
//
// Hosts keep all of those inputs until another rollout passes. One broken version therefore holds
// back every later change, such as a rotated secret, while the hosts' runs continue to succeed.
func (e *evidence) staleReason(name string) string {
	active := e.scope.Store.Rollouts(name).Active
	if active == nil {
		return ""
	}

	if e.scope.Store.Relabeled(name) != nil {
		return "the labels changed together with a version that is not active, so the host keeps the earlier labels until a rollout passes"
	}

	var inputs []verdict.Input
	for _, use := range active.Uses {
		// Hosts look up a package's fixed version at each run, so their own result covers it.
		fixedPackage := use.Type == fleet.PackageType && use.Selector != ""
		if !fixedPackage {
			inputs = append(inputs, e.inputOf(use))
		}
	}
	changes := verdict.Stale(inputs...)
	if changes == "" {
		return ""
	}
	return changes + ", but the host keeps what it has until a rollout passes"
}

// staleReadReasons returns a function that names the changed parameters among those that a host has read
// for an association, or returns "". Most hosts report the same, so it remembers its results.
func (e *evidence) staleReadReasons(name string) func(reported string) string {
	reasons := map[string]string{}
	return func(reported string) string {
		reason, known := reasons[reported]
		if !known {
			reason = e.staleReadReason(name, reported)
			reasons[reported] = reason
		}
		return reason
	}
}

func (e *evidence) staleReadReason(name, reported string) string {
	reads, err := verdict.ParseReads(reported)
	if err != nil {
		return "the host's list of the parameters that it read is invalid"
	}

	var inputs []verdict.Input
	for _, read := range reads {
		use := fleet.ExecutionUse{Type: definition.Parameter, Version: read.Version}
		use.Name, use.Selector = fleet.CutSelector(read.Reference)
		if current, err := e.scope.Store.FindVersion(use.Type, use.Name, use.Selector); err != nil || !read.Is(current) {
			inputs = append(inputs, e.inputOf(use))
		}
	}

	changes := verdict.Stale(inputs...)
	if changes == "" {
		return ""
	}
	return inventorydb.HostText(changes) + ", but the last run read another value; to apply it now: fleet state run " + name
}

// inputOf compares a definition that a rollout used with what its reference selects now.
func (e *evidence) inputOf(use fleet.ExecutionUse) verdict.Input {
	name := use.Name
	if !e.scope.SeesDefinition(use.Type, use.Name) {
		name = scope.HiddenName
	}
	in := verdict.Input{Name: state.DefinitionNoun(use.Type) + " " + name, Used: fmt.Sprint("version ", use.Version)}

	current, err := e.scope.Store.FindVersion(use.Type, use.Name, use.Selector)
	switch {
	case err != nil:
		// It was removed, so Current stays empty.
	case use.Is(current):
		in.Current = in.Used
	default:
		in.Current = e.describeVersion(use, current)
	}
	return in
}

// describeVersion names the version that has replaced the one that a rollout used.
func (e *evidence) describeVersion(use fleet.ExecutionUse, current *fleet.DefinitionVersion) string {
	if use.Type == fleet.PackageType { // users know a package by the version in its manifest
		if p, err := distributor.Parse(e.scope.Store.DefinedContent(current.Content)); err == nil {
			return p.Spec.Version
		}
	}

	numberReused := current.N == use.Version
	if numberReused || !e.scope.SeesDefinition(use.Type, use.Name) {
		return "another version"
	}
	return fmt.Sprint("version ", current.N)
}
