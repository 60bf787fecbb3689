package console

// The editor for windows, freezes, associations, notifications, documents, baselines, runbooks,
// roles and identity providers.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/folders"
	"fleet/node/operator/notifications"
	"fleet/node/operator/windows"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

var draftRoutes = slices.Concat([]Route{
	read("drafts.open", openDraft),
	read("drafts.owners", listOwners),
	action("drafts.preview", previewDraft),
	action("drafts.save", saveDraft),
	read("documents.list", listDocuments),
	read("notifications.list", listNotifications),
	action("notifications.test", testNotification),
}, actionWithPreview("drafts.remove", removeDefinition))

type definitionRef struct{ Type, Name string }

func openDraft(ctx context.Context, c *caller, req definitionRef) (*folders.Draft, error) {
	return folders.OpenDraft(ctx, c.api, req.Type, req.Name)
}

// listOwners returns the service accounts that can own a type of definition.
func listOwners(ctx context.Context, c *caller, req struct{ Type string }) (names []fleet.OperatorName, _ error) {
	all, err := access.Operators(ctx, c.api)
	if err != nil {
		return nil, err
	}
	for _, o := range all.Operators {
		if o.Service {
			names = append(names, o.Name)
		}
	}
	names = first(names, maxDefinitions)
	if req.Type != fleet.WindowType {
		return names, nil
	}

	usable, err := access.MayUsePatchOwner(ctx, c.api)
	if err != nil {
		return nil, err
	}
	if usable {
		names = append(names, policy.PatchOwner)
	}
	return names, nil
}

type draftPreview struct {
	Text        string   // the draft as YAML
	Problem     *problem `json:",omitempty"` // why it cannot be saved
	Unchanged   bool
	Diff, Notes []string
	Warnings    []fleet.Warning
	Hosts       *targetPreview `json:",omitempty"`
	Runs        []windows.Occurrence
}

func previewDraft(ctx context.Context, c *caller, d folders.Draft) (p draftPreview, err error) {
	p.Text, err = d.File()
	if err != nil {
		return p, err
	}

	o, err := d.Preview(ctx, c.api, now(ctx))
	if err != nil {
		// The call succeeds, so that the page still gets the text of an invalid draft.
		p.Problem = problemOf(err)
		return p, nil
	}

	p.Notes = first(o.Notes, pageSize)
	p.Unchanged = o.Unchanged
	p.Diff = o.Diff
	p.Warnings = first(o.Warnings, pageSize)
	p.Runs = first(o.Runs, pageSize)

	if o.Tasks != nil {
		hosts, err := c.previewTasks(ctx, o.Tasks)
		if err != nil {
			p.Warnings = append(p.Warnings, fleet.Warning{Message: "cannot list the matching hosts: " + err.Error()})
			return p, nil
		}
		p.Hosts = &hosts
	}
	return p, nil
}

func saveDraft(ctx context.Context, c *caller, d folders.Draft) (o outcome, err error) {
	o.Warnings, err = d.Save(ctx, c.api)
	return o, err
}

func removeDefinition(ctx context.Context, c *caller, req definitionRef) (outcome, error) {
	return outcome{}, folders.RemoveOne(ctx, c.api, req.Type, req.Name)
}

type documentRow struct {
	Name     string
	Version  uint32
	Operator fleet.OperatorName
	Modified fleet.Instant
}

type documentPage struct {
	Documents []documentRow
	Paging    paging
}

func listDocuments(ctx context.Context, c *caller, req textSearch) (documentPage, error) {
	return c.listStored(ctx, folder.Document, req)
}

func listBaselines(ctx context.Context, c *caller, req textSearch) (documentPage, error) {
	return c.listStored(ctx, folder.Baseline, req)
}

func (c *caller) listStored(ctx context.Context, typ string, req textSearch) (p documentPage, _ error) {
	all, err := definitions.List(ctx, c.api, typ)
	found := slices.DeleteFunc(all, func(v fleet.DefinitionView) bool { return !req.matches(v.Name) })
	found, p.Paging = pageOf(found, req.Page, pageSize)
	p.Documents = operator.Map(found, func(v fleet.DefinitionView) documentRow {
		return documentRow{v.Name, v.Version, v.Operator, v.Modified}
	})
	return p, err
}

func listNotifications(ctx context.Context, c *caller, _ none) ([]fleet.NotificationView, error) {
	return notifications.List(ctx, c.api)
}

func testNotification(ctx context.Context, c *caller, req definitionName) (o outcome, err error) {
	o.Notes, err = notifications.Test(ctx, c.api, req.Name)
	return o, err
}
