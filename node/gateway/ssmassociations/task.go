package ssmassociations

// This file sets what an association runs. In SSM, that is always a document with parameters. fleet has
// separate fields for a script and a patch operation, which SSM clients see as built-in documents:
//
//	AWS-RunPatchBaseline with Operation=Scan     Patch: "Scan"
//	Fleet-RunShellScript with commands=[uptime]  Script: "uptime", if it was a script before
//	Deploy with DocumentVersion 3                Document: "Deploy:3"
//
// An association either follows the updates of its documents (FollowDocuments), or has a "pin" for each:
// the version that the reference resolved to when it was saved.

import (
	"cmp"
	"maps"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/definition"
)

// setTask replaces the document and its parameters, and returns the pins that remain valid.
func (v *storedVersion) setTask(old *storedVersion, req *model.AssociationDescription) (pins map[string]fleet.DocumentPin, _ error) {
	oldName, oldVersion, oldParameters := old.task()
	name, version := documentToRun(req.Name), req.DocumentVersion
	if err := checkParameters(name, req.Parameters, oldParameters); err != nil {
		return nil, err
	}

	numbered := objects.IsVersionNumber(version)
	builtIn := definition.BuiltIn(name)
	newestStored := version == fleet.SelectNewest && !builtIn

	// Start from a plain document task. The switch below handles the exceptions.
	v.Script = ""
	v.Patch = ""
	v.Parameters = maps.Clone(req.Parameters)
	v.Document = name
	if numbered || newestStored {
		v.Document += ":" + version
	}

	if builtIn && name == oldName {
		// Keep the pins: a built-in's version does not determine the versions of the stored documents that it runs.
		v.FollowDocuments = old.FollowDocuments
		pins = old.Pinned
	} else {
		// NestingDocument, AWS-RunDocument, runs stored documents. It follows their updates by default.
		v.FollowDocuments = name == runspec.NestingDocument
	}

	selectsBuiltInVersion := builtIn && numbered && document.BuiltinVersions(name) != nil
	operation := strings.Join(v.Parameters["Operation"], " ")
	scansOrInstalls := operation == fleet.PatchScan || operation == fleet.PatchInstall
	remainsScript := name == oldName && old.Script != "" && len(v.Parameters["commands"]) == 1

	switch {
	case selectsBuiltInVersion:
		if _, _, found := document.Builtin(v.Document); !found {
			return nil, awsjson.Errorf("InvalidDocumentVersion", "document %s has no version %s", name, version)
		}
	case name == definition.PatchDocument && scansOrInstalls:
		v.convertToPatchTask(operation)
	case remainsScript:
		v.convertToScript()
	case builtIn:
		// Any other built-in document is complete as it is.
	case name == oldName && version == oldVersion:
		// The client sent back what it was shown. That omits a version label and shows a pin as a
		// number, so keep the stored reference.
		v.Document = cmp.Or(old.Document, old.Runbook) // setRunbook tells them apart
		v.FollowDocuments = old.FollowDocuments
		pins = old.Pinned
	default:
		// As in SSM, a document without a version number follows its updates.
		v.FollowDocuments = !numbered
	}

	if v.Patch == "" {
		v.Baseline = ""
	}
	return pins, nil
}

// convertToPatchTask replaces the patch document and its parameter Operation with the field Patch.
func (v *storedVersion) convertToPatchTask(operation string) {
	v.Patch = operation
	v.Document = ""
	v.FollowDocuments = false
	delete(v.Parameters, "Operation")
}

// convertToScript replaces a document that has exactly one command with the field Script.
func (v *storedVersion) convertToScript() {
	v.Script = v.Parameters["commands"][0]
	v.Document = ""
	v.FollowDocuments = false
	delete(v.Parameters, "commands")
}

// documentToRun returns the name of the document that runs for a name or ARN. SSM has a separate patch
// document for associations, in place of which fleet runs the ordinary one.
func documentToRun(reference string) string {
	if name := document.NameOf(reference); name != document.PatchAssociation {
		return name
	}
	return definition.PatchDocument
}

func checkDocumentName(name string) error {
	if strings.ContainsAny(document.NameOf(name), ":/") {
		return awsjson.Errorf(objects.Document.Missing, "%s is neither the name nor the ARN of a document", name)
	}
	return nil
}

// checkParameters rejects values that would not have their SSM effect on hosts.
func checkParameters(documentName string, parameters, old map[string][]string) error {
	files := strings.TrimSpace(strings.Join(parameters["files"], ""))
	listsFiles := files != "" && files != "[]"
	if documentName == "AWS-GatherSoftwareInventory" && listsFiles {
		return awsjson.Errorf(invalidParameters, "fleet does not support the parameter files of %s", documentName).
			WithHint(`list the patterns in the file "files" in each host's inventory folder`)
	}
	return awserr.Recode(runspec.CheckParameterReferences(documentName, parameters, old), fleet.Invalid, invalidParameters)
}
