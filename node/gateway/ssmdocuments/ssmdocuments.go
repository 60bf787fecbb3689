// Package ssmdocuments serves SSM's operations on documents. In fleet, those are command documents,
// runbooks, session documents, packages and, as change calendars, freezes.
//
// Each of those is an objects.Kind, and is stored as a series of numbered versions. Built-in documents
// are part of the binary instead. A request chooses a version with a selector, which is a number,
// $LATEST or $DEFAULT, or with SSM's version name, which is stored in an annotation. Throughout this
// package, byDefault is the number of the version that applies if a request has neither.
package ssmdocuments

import (
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awsservices"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
	"fleet/node/transport"
)

// Values in SSM's descriptions of documents.
const (
	documentTypeCommand    = "Command"
	documentTypeAutomation = "Automation"
	documentActive         = "Active"
	documentJSON           = "JSON"
	documentYAML           = "YAML"
	documentAmazon         = "Amazon"
)

const badDocumentContent = "InvalidDocumentContent"

// Annotations of a document.
const (
	documentDisplayName = "DisplayName"
	documentTargetType  = "TargetType"
	documentVersionKey  = "Version:" // followed by a version number; the value is a documentVersionInfo
)

// documentVersionInfo holds the SSM metadata of a document version that fleet's own format
// does not store.
type documentVersionInfo struct {
	Name string `json:",omitzero"`
	YAML bool   `json:",omitzero"` // it was sent as YAML, although it is also JSON
}

// A Service has what it takes to copy the attachments of a package into the fleet.
type Service struct {
	Endpoints awsservices.Endpoints // attachments are read from the one for S3
	Dial      transport.DialFunc    // nil is the system's
}

// Operations returns the operations that this package serves.
func (s *Service) Operations() []call.Operation {
	own := []call.Operation{
		{
			Name: "CreateDocument", Serve: call.Handle(s.createDocument),
			Note: "The types are `Command`, `Automation`, [`ChangeCalendar`](../automate/aws-documents.md#change-calendars), " +
				"[`Session`](../automate/aws-documents.md#session-documents) and " +
				"[`Package`](../automate/aws-documents.md#package-documents), which alone can have `Attachments`. " +
				"`Automation` documents are [runbooks](../automate/runbooks.md), and the documents that they use must exist. " +
				"Version numbers continue after a deletion.",
		},
		{
			Name: "UpdateDocument", Serve: call.Handle(s.updateDocument),
			Note: "The default version stays, because it gets the label `default`. " +
				"`DisplayName` and `TargetType` apply to all versions. " +
				"A runbook keeps its host and service account.",
		},
		{
			Name: "UpdateDocumentDefaultVersion", Serve: call.Handle(updateDocumentDefaultVersion),
			Note: "Moving the default to the latest version removes the label `default`, so a later `fleet document put` takes effect.",
		},
		{
			Name: "DeleteDocument", Serve: call.Handle(deleteDocument),
			Note: "Deletes all versions, even if an association or window uses the document.",
		},

		{
			Name: "GetDocument", Serve: call.Handle(getDocument),
			Note: "Without `DocumentFormat`, the content is returned as it was stored. Attachments have no `Url`.",
		},
		{
			Name: "DescribeDocument", Serve: call.Handle(describeDocument),
			Note: "A parameter's type is `StringList` if you pass it as a list, and otherwise `String`. " +
				"Only `Command` documents have `PlatformTypes`.",
		},
		{
			Name: "ListDocuments", Serve: call.Handle(listDocuments),
			Note: "All built-in documents have the owner `Amazon`, and no creation date. " +
				"A `Command` document hides one of another type with the same name.",
		},
		{Name: "ListDocumentVersions", Serve: call.Handle(listDocumentVersions)},

		{
			Name: "DescribeDocumentPermission", Serve: call.Handle(describeDocumentPermission),
			Note: "No document is shared.",
		},
		{Name: "ModifyDocumentPermission", Serve: call.Handle(modifyDocumentPermission)},
	}
	return slices.Concat(own, calendarOperations())
}

func documentInfo(v *fleet.DefinitionView) documentVersionInfo {
	return objects.Annotation[documentVersionInfo](v, documentVersionKey+objects.VersionText(v.Version))
}

func documentFormat(v *fleet.DefinitionView) string {
	if document.IsJSON(v.Bytes()) && !documentInfo(v).YAML {
		return documentJSON
	}
	return documentYAML
}

func documentOwner(v *fleet.DefinitionView) string {
	if definition.BuiltIn(v.Name) {
		return documentAmazon
	}
	return ssm.Account
}
