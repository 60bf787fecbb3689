package ssmdocuments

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
	documentKinds = []*objects.Kind{objects.Document, objects.Runbook, objects.SessionDocument, objects.Package}
	documentTypes = map[*objects.Kind]string{
		objects.Document:        documentTypeCommand,
		objects.Runbook:         documentTypeAutomation,
		objects.SessionDocument: "Session",
		objects.Package:         "Package",
	}
)

func kindOfDocumentType(documentType string) (*objects.Kind, error) {
	if i := slices.IndexFunc(documentKinds, func(k *objects.Kind) bool { return documentTypes[k] == documentType }); i >= 0 {
		return documentKinds[i], nil
	}

	supported := strings.Join(slices.Sorted(maps.Values(documentTypes)), ", ")
	err := awserr.Unsupported("the DocumentType %s: use one of %s", documentType, supported)
	if documentType == "ChangeCalendar" {
		err = err.WithHint("import it as a change freeze, which GetCalendarState reads: fleet freeze put NAME --calendar FILE")
	}
	return nil, err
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
		newest, err := definitions.Newest(ctx, c.API, k.Type, false, name)
		switch v, known := newest[name]; {
		case known && !v.Removed:
			return k, true, nil
		case err == nil:
			readable = append(readable, k)
		case awserr.KindOf(err) != fleet.Denied && !objects.LacksType(err):
			return nil, false, err
		}
	}
	if len(readable) > 0 && (readable[0] == objects.Document || readable[0] == objects.Runbook) {
		return readable[0], false, nil
	}

	// Almost anyone can read the other kinds. Unless the caller manages them, the name probably
	// means a Command document, which may exist outside their roles.
	may, err := stores.Permissions(ctx, c.API)
	if i := slices.IndexFunc(readable, func(k *objects.Kind) bool { return may.Has(definition.Of(k.Type).Operation()) }); i >= 0 {
		return readable[i], false, err
	}
	return objects.Document, false, err
}

// settleRunbook sets the attributes of a new version of a runbook: its pins, and the owner and
// host of the old version.
func settleRunbook(ctx context.Context, c *call.Call, old *fleet.DefinitionView, ch *objects.Change) (err error) {
	ch.Attributes, err = runbooks.Attributes(ctx, c.API, runbooks.Draft{Name: ch.Name, Content: ch.Content}, old)
	if err != nil {
		return awserr.Recode(err, fleet.Invalid, badDocumentContent)
	}
	rb, err := runbook.Parse(ch.Content)
	if err != nil {
		return err
	}

	was := old.Attributes[fleet.OwnerAttribute]
	if len(rb.Triggers) == 0 { // without triggers, no run uses the signer's permissions
		old = new(fleet.DefinitionView)
	}
	if err := objects.SettleOwner(ctx, c, old, ch); err != nil {
		return err
	}
	if owner := ch.Attributes[fleet.OwnerAttribute]; owner != was && owner != "" {
		c.Warn(fmt.Sprintf("runbook %s runs with the permissions of %s, whoever starts it", ch.Name, owner))
	}
	return nil
}
