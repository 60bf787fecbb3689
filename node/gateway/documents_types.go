package gateway

// Each DocumentType is a definition type; an Automation document is a runbook. SSM has one name
// space for all documents, and fleet has one per type. If the fleet CLI has used a name in
// several, it means the first of documentKinds here.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/stores"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

var (
	sessionKind = &kind{definition.SessionDocument, documentKind.resource, documentKind.missing, nil}
	packageKind = &kind{fleet.PackageType, documentKind.resource, documentKind.missing, nil}

	documentKinds = []*kind{documentKind, runbookKind, sessionKind, packageKind}
	documentTypes = map[*kind]string{
		documentKind: documentTypeCommand,
		runbookKind:  documentTypeAutomation,
		sessionKind:  "Session",
		packageKind:  "Package",
	}
)

func kindOfDocumentType(documentType string) (*kind, error) {
	if i := slices.IndexFunc(documentKinds, func(k *kind) bool { return documentTypes[k] == documentType }); i >= 0 {
		return documentKinds[i], nil
	}

	supported := strings.Join(slices.Sorted(maps.Values(documentTypes)), ", ")
	err := unsupported("the DocumentType %s: use one of %s", documentType, supported)
	if documentType == "ChangeCalendar" {
		err = err.WithHint("import it as a change freeze, which GetCalendarState reads: fleet freeze put NAME --calendar FILE")
	}
	return nil, err
}

// lacksType reports whether reading definitions failed because the voters' release does not have their type.
func lacksType(err error) bool {
	return err != nil && (kindOf(err) == fleet.Invalid || kindOf(err) == fleet.NotFound)
}

// documentKindOf returns the kind of the stored document that a name or ARN refers to.
// If there is none, it returns a kind that the caller may read, so that a lookup
// fails with "not found" instead of "access denied".
func (c *call) documentKindOf(ctx context.Context, name string) (_ *kind, exists bool, _ error) {
	name = documentKind.withoutARN(name)
	if definition.BuiltIn(name) {
		return documentKind, false, nil
	}

	var readable []*kind
	for _, k := range documentKinds {
		newest, err := definitions.Newest(ctx, c.api, k.typ, false, name)
		switch v, known := newest[name]; {
		case known && !v.Removed:
			return k, true, nil
		case err == nil:
			readable = append(readable, k)
		case kindOf(err) != fleet.Denied && !lacksType(err):
			return nil, false, err
		}
	}
	if len(readable) > 0 && (readable[0] == documentKind || readable[0] == runbookKind) {
		return readable[0], false, nil
	}

	// Almost anyone can read the other kinds. Unless the caller manages them, the name probably
	// means a Command document, which may exist outside their roles.
	may, err := stores.Permissions(ctx, c.api)
	if i := slices.IndexFunc(readable, func(k *kind) bool { return may.Has(definition.Of(k.typ).Operation()) }); i >= 0 {
		return readable[i], false, err
	}
	return documentKind, false, err
}

// settleRunbook sets the attributes of a new version of a runbook: its pins, and the owner and
// host of the old version.
func (c *call) settleRunbook(ctx context.Context, old *fleet.DefinitionView, ch *change) (err error) {
	ch.Attributes, err = runbooks.Attributes(ctx, c.api, runbooks.Draft{Name: ch.Name, Content: ch.Content}, old)
	if err != nil {
		return recode(err, fleet.Invalid, badDocumentContent)
	}
	rb, err := runbook.Parse(ch.Content)
	if err != nil {
		return err
	}

	was := old.Attributes[fleet.OwnerAttribute]
	if len(rb.Triggers) == 0 { // without triggers, no run uses the signer's permissions
		old = new(fleet.DefinitionView)
	}
	if err := c.settleOwner(ctx, old, ch); err != nil {
		return err
	}
	if owner := ch.Attributes[fleet.OwnerAttribute]; owner != was && owner != "" {
		c.warn(fmt.Sprintf("runbook %s runs with the permissions of %s, whoever starts it", ch.Name, owner))
	}
	return nil
}
