package gateway

// An Automation document is a runbook. SSM has one name space for both types of document, and
// fleet has two. If the fleet CLI has used a name in both, it means the Command document here.

import (
	"cmp"
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

// documentKinds has the kind of each DocumentType.
var documentKinds = map[string]*kind{documentTypeCommand: documentKind, documentTypeAutomation: runbookKind}

func documentType(k *kind) string {
	if k == runbookKind {
		return documentTypeAutomation
	}
	return documentTypeCommand
}

// lacksRunbooks reports whether reading runbooks failed because the voters' release has none.
func lacksRunbooks(err error) bool { return err != nil && kindOf(err) == fleet.Invalid }

// documentKindOf reports whether a name or ARN refers to a stored Command document or a
// runbook. If neither exists, it returns a kind that the caller may read, so that a lookup
// fails with "not found" instead of "access denied".
func (c *call) documentKindOf(ctx context.Context, name string) (_ *kind, exists bool, _ error) {
	if name = documentKind.withoutARN(name); definition.BuiltIn(name) {
		return documentKind, false, nil
	}
	var readable *kind
	for _, k := range []*kind{documentKind, runbookKind} {
		newest, err := definitions.Newest(ctx, c.api, k.typ, false, name)
		switch v, known := newest[name]; {
		case known && !v.Removed:
			return k, true, nil
		case err == nil:
			readable = cmp.Or(readable, k)
		case kindOf(err) != fleet.Denied && !lacksRunbooks(err):
			return nil, false, err
		}
	}
	return cmp.Or(readable, documentKind), false, nil
}

// settleRunbook sets the attributes of a new version of a runbook: its pins, and the owner and
// host of the old version.
func (c *call) settleRunbook(ctx context.Context, old *fleet.DefinitionView, ch *change) (err error) {
	if ch.Attributes, err = runbooks.Attributes(ctx, c.api, runbooks.Draft{Name: ch.Name, Content: ch.Content}, old); err != nil {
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
