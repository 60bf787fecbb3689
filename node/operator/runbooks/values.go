package runbooks

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
)

// ValueNotes warns of the parameter values of a run that a step passes to a script as data, where SSM
// would interpret them. It skips what it cannot read or evaluate, because the run reports that.
func ValueNotes(ctx context.Context, api *client.Client, reference string, parameters map[string][]string) (notes []string) {
	return ValueNotesWith(definitions.Store(ctx, api), reference, parameters)
}

// ValueNotesWith is ValueNotes with documents and runbooks from store.
func ValueNotesWith(store commandbuild.Store, reference string, parameters map[string][]string) (notes []string) {
	stored, err := store.Find(fleet.RunbookType, reference)
	if err != nil {
		return nil
	}
	rb, err := runbook.Parse(stored.Bytes())
	if err != nil {
		return nil
	}

	scope := scopeBeforeRun(rb, parameters)
	for _, s := range rb.Steps {
		if s.Action != runbook.ActionCommand {
			continue
		}
		command, err := s.Command(scope, document.TrackDirect)
		if err != nil {
			continue
		}
		for _, note := range commandNotes(store, command) {
			notes = append(notes, "step "+s.Name+": "+note)
		}
	}
	return notes
}

// scopeBeforeRun has the parameters of a run, and a harmless value for all that is not known yet.
func scopeBeforeRun(rb *runbook.Runbook, parameters map[string][]string) runbook.Scope {
	values := map[string]runbook.Value{}
	for name, p := range rb.Parameters {
		if p.Default != nil && !strings.Contains(fmt.Sprint(p.Default), "{{") {
			values[name] = runbook.Value{Data: p.Default}
		}
	}

	// The caller gives every value as a list.
	maps.Copy(values, runbook.Given(parameters, fleet.FromPerson))
	for name, texts := range parameters {
		if len(texts) == 1 && rb.Parameters[name].Type != document.StringList {
			values[name] = runbook.Value{Data: texts[0]}
		}
	}

	return func(name string) (runbook.Value, error) {
		if v, known := values[name]; known {
			return v, nil
		}
		return runbook.Value{Data: "x"}, nil
	}
}

// commandNotes returns the notes that sending a step's command directly would print.
func commandNotes(store commandbuild.Store, command *runbook.Command) (notes []string) {
	if command.Script != nil {
		for _, name := range command.Script.SyntaxAsData() {
			notes = append(notes, fmt.Sprintf(
				"the value of {{ %s }} contains shell syntax, such as quotes or $. SSM would interpret it; fleet passes it as data", name))
		}
		return notes
	}
	if definition.BuiltIn(command.Task.Document) {
		return nil
	}

	stored, err := store.Find(entry.DocumentType, command.Task.Document)
	if err != nil {
		return nil // the runbook's owner may be able to read more than the caller
	}
	parsed, err := document.Parse(stored.Bytes())
	if err != nil {
		return nil // the step reports it
	}
	for _, warning := range document.Warnings(parsed, command.Task.Parameters) {
		notes = append(notes, "document "+stored.Name+": "+warning)
	}
	return notes
}
