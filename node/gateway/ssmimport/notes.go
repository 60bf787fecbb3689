package ssmimport

// Tasks and associations refer to documents, hosts and AWS services that the fleet may not have.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// adoptDocument checks a reference, unless it is empty, and removes its version number, because
// versions restart at 1 in the fleet. what describes the task or association that has it.
func (a *Account) adoptDocument(what string, reference *string) error {
	if *reference == "" {
		return nil
	}
	name, version := fleet.CutSelector(*reference)
	if err := a.checkDocument(name); err != nil {
		return err
	}

	if objects.IsVersionNumber(version) {
		*reference = name
		a.warn("check that it works with that version",
			"%s uses the fleet's default version of %s, instead of SSM's version %s", what, name, version)
	}
	return nil
}

// checkDocument fails if a task or association names a document that the fleet will not have. A
// single such reference would keep the whole folder from being applied.
func (a *Account) checkDocument(name string) error {
	if definition.BuiltIn(name) {
		_, err := commandbuild.BuiltInDocument(name)
		return err
	}

	d := a.documents[name]
	if d == nil || !d.isRunnable() {
		return fmt.Errorf("its document %s is not in the export", name)
	}
	if definitions.Check(folder.DocumentType(d.content), name, d.content, nil) != nil {
		return fmt.Errorf("its document %s was not imported", name) // the document's own note has the reason
	}
	return nil
}

// warnOfNamedHosts warns of instance IDs and resource groups, which exist only in AWS.
func (a *Account) warnOfNamedHosts(what string, targets ...fleet.WindowTarget) {
	for _, target := range targets {
		if len(target.Nodes) > 0 {
			a.warn("before you apply the folder, replace instance IDs with host names, and save each @GROUP as a target",
				"%s selects %s", what, folder.Sample(target.Nodes))
		}
	}
}

// skipFields reports each of the dotted paths at which an exported object has a value.
func (a *Account) skipFields(what string, exported any, paths []string) {
	fields := shapes.Convert[map[string]any](exported)
	for _, path := range paths {
		if shapes.IsSet(fields, path) {
			a.skip("see docs/start/migrating.md", "%s of %s: its file has no such setting", path, what)
		}
	}
}
