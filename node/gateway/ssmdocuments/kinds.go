package ssmdocuments

// fleet stores each of SSM's DocumentTypes as a separate kind of object; for example, an Automation
// document is a runbook. SSM has one namespace for all documents, and fleet has one for each kind, so a
// request that only names a document must search all kinds. If the fleet CLI has given the same name to
// several kinds, the first in documentKinds wins.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/stores"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

var (
	documentKinds = []*objects.Kind{objects.Document, objects.Runbook, objects.SessionDocument, objects.Package, objects.Freeze}
	documentTypes = map[*objects.Kind]string{
		objects.Document:        documentTypeCommand,
		objects.Runbook:         documentTypeAutomation,
		objects.SessionDocument: "Session",
		objects.Package:         "Package",
		objects.Freeze:          "ChangeCalendar",
	}
)

func kindOfDocumentType(documentType string) (*objects.Kind, error) {
	if i := slices.IndexFunc(documentKinds, func(k *objects.Kind) bool { return documentTypes[k] == documentType }); i >= 0 {
		return documentKinds[i], nil
	}

	supported := strings.Join(slices.Sorted(maps.Values(documentTypes)), ", ")
	return nil, awserr.Unsupported("the DocumentType %s: use one of %s", documentType, supported)
}

// KindOf returns the kind of the stored document that a name or ARN refers to.
// If there is none, it returns a kind that the caller may read, so that a lookup
// fails with "not found" instead of "access denied".
func KindOf(ctx context.Context, c *call.Call, name string) (_ *objects.Kind, exists bool, _ error) {
	name = objects.Document.WithoutARN(name)
	if definition.BuiltIn(name) {
		return objects.Document, false, nil
	}

	var readable []*objects.Kind
	for _, k := range documentKinds {
		const withContents = false
		newest, err := definitions.Newest(ctx, c.API, k.Type, withContents, name)
		if awserr.KindOf(err) == fleet.Denied {
			continue // the caller may not read this kind
		}
		if err != nil {
			return nil, false, err
		}

		v, known := newest[name]
		switch {
		case !known || v.Removed:
			readable = append(readable, k)
		case isDocument(k, &v):
			return k, true, nil
		}
	}

	k, err := kindOfMissingDocument(ctx, c, readable)
	return k, false, err
}

// kindOfMissingDocument guesses which kind the caller meant by a name that no readable kind has.
// readable is in the order of documentKinds.
func kindOfMissingDocument(ctx context.Context, c *call.Call, readable []*objects.Kind) (*objects.Kind, error) {
	if len(readable) > 0 && (readable[0] == objects.Document || readable[0] == objects.Runbook) {
		return readable[0], nil
	}

	// Almost anyone can read session documents and packages. Unless the caller can also write them, the
	// name probably means a Command document, which may exist outside their roles.
	permissions, err := stores.Permissions(ctx, c.API)
	if err != nil {
		return objects.Document, err
	}
	for _, k := range readable {
		if permissions.Has(definition.Of(k.Type).Operation()) {
			return k, nil
		}
	}
	return objects.Document, nil
}

// setRunbookAttributes sets the attributes of a new version of a runbook: the versions of the documents that
// it uses, and the owner and host, which carry over from the old version.
func setRunbookAttributes(ctx context.Context, c *call.Call, old *fleet.DefinitionView, ch *objects.Change) (err error) {
	ch.Attributes, err = runbooks.Attributes(ctx, c.API, runbooks.Draft{Name: ch.Name, Content: ch.Content}, old)
	if err != nil {
		return awserr.Recode(err, fleet.Invalid, badDocumentContent)
	}
	rb, err := runbook.Parse(ch.Content)
	if err != nil {
		return err
	}

	// Triggered runs have the permissions of the runbook's owner, by default whoever stored it last, so
	// AssignOwner checks a change of owner. Without triggers, no run uses that person's permissions, and
	// an empty previous version skips the check.
	oldOwner := old.Attributes[fleet.OwnerAttribute]
	previous := old
	if len(rb.Triggers) == 0 {
		previous = new(fleet.DefinitionView)
	}
	if err := objects.AssignOwner(ctx, c, previous, ch); err != nil {
		return err
	}

	if owner := ch.Attributes[fleet.OwnerAttribute]; owner != oldOwner && owner != "" {
		c.Warn(fmt.Sprintf("runbook %s runs with the permissions of %s, whoever starts it", ch.Name, owner))
	}
	return nil
}
