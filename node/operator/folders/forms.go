package folders

// A folder has files that describe a fleet's definitions, such as roles and maintenance windows.
// For some types, the fleet does not store the text of the file. For example, a window's file names
// its hosts, but the stored window has their IDs. This file lists the functions that convert each
// such type: to the stored content when a folder is applied, and back when it is exported.

import (
	"bytes"
	"cmp"
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/windows"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// A form converts between the files of a type and what the fleet stores.
type form struct {
	// check validates a file offline. If it is nil, the file is validated as stored content.
	check func(*folder.Item) error

	// convert returns the item as it would be stored. It can add warnings and pauses to the plan.
	convert func(context.Context, *Plan, pair) (*folder.Item, error)

	// export returns the file content. It keeps the existing file if that is equivalent.
	export func(context.Context, *Edit, pair) ([]byte, error)

	// text formats stored content for a diff. If it is nil, the stored content is compared.
	text func(stored []byte) ([]byte, error)

	// statuses reads the owner and state of each stored definition. It is set only for the types
	// that run with the permissions of an owner; see isOwned.
	statuses func(context.Context, *client.Client) (statuses, error)
}

// A pair is one definition in the folder and in the fleet.
type pair struct {
	api     *client.Client
	item    *folder.Item          // nil if it has no file
	stored  *fleet.DefinitionView // zero if it is new
	state   definitions.Status
	planned *[]Change      // the changes planned so far; nil in an export
	items   []*folder.Item // the whole folder
	pinner  *access.Pinner // only in an export
}

// statuses maps definition names to their status.
type statuses map[string]definitions.Status

// forms has no entry for a type whose files are stored as they are.
var forms = map[string]form{
	fleet.RoleType:               {check: checkRole, export: exportRole}, // pinRoles converts them together
	fleet.FreezeType:             {check: checkFreeze, convert: convertFreeze, export: exportFreeze, text: freezeFile},
	fleet.RecordingPolicyType:    plainForm(folder.ParseRecordingPolicy, folder.FormatRecordingPolicy),
	fleet.SnapshotType:           plainForm(folder.ParseSnapshot, folder.FormatSnapshot),
	fleet.SnapshotLabelType:      plainForm(folder.ParseSnapshotLabel, folder.FormatSnapshotLabel),
	fleet.SnapshotDefaultType:    plainForm(folder.ParseSnapshotDefault, folder.FormatSnapshotDefault),
	fleet.BundleSignerType:       plainForm(folder.ParseBundleSigner, folder.FormatBundleSigner),
	fleet.RiskAcceptanceType:     plainForm(folder.ParseAcceptedRisk, folder.FormatAcceptedRisk),
	fleet.HardeningGroupType:     plainForm(folder.ParseHardeningGroup, folder.FormatHardeningGroup),
	fleet.HardeningExceptionType: plainForm(folder.ParseHardeningException, folder.FormatHardeningException),
	fleet.ProviderType:           {check: checkProvider, convert: convertProvider, export: exportProvider, text: providerText},
	fleet.RunbookType: {
		convert:  convertRunbook,
		export:   exportRunbook,
		statuses: runbookStatuses,
	},
	fleet.WindowType: {
		check:    checkFuncFor(folder.ParseWindowFile),
		convert:  planOwned,
		export:   exportWindow,
		text:     windowText,
		statuses: windowStatuses,
	},
	fleet.AssociationType: {
		check:    checkFuncFor(folder.ParseAssociationFile),
		convert:  planOwned,
		export:   exportAssociation,
		text:     associationText,
		statuses: associationStatuses,
	},
	fleet.NotificationType: {
		check:    checkFuncFor(folder.ParseNotificationFile),
		convert:  convertNotification,
		export:   exportNotification,
		text:     notificationText,
		statuses: notificationStatuses,
	},
}

// plainForm is the form of a type whose conversion does not depend on the fleet.
func plainForm(parse, format func([]byte) ([]byte, error)) form {
	c := plainConverter{parse: parse, format: format}
	return form{check: c.check, convert: c.convert, export: c.export, text: format}
}

// A plainConverter implements the functions of a plainForm.
type plainConverter struct {
	parse  func(file []byte) (stored []byte, err error)
	format func(stored []byte) (file []byte, err error)
}

// toStored returns a copy of item with the content that would be stored, and validates that content.
func (c plainConverter) toStored(item *folder.Item) (*folder.Item, error) {
	content, err := c.parse(item.Content)
	if err != nil {
		return nil, err
	}

	converted := *item
	converted.Content = content
	return &converted, definitions.Check(item.Type, item.Name, content, nil)
}

func (c plainConverter) check(item *folder.Item) error {
	_, err := c.toStored(item)
	return err
}

func (c plainConverter) convert(_ context.Context, _ *Plan, d pair) (*folder.Item, error) {
	return c.toStored(d.item)
}

func (c plainConverter) export(_ context.Context, _ *Edit, d pair) ([]byte, error) {
	// Keep an equivalent file, so that it does not lose its comments and layout.
	if d.item != nil {
		fromFile, err := c.parse(d.item.Content)
		if err == nil && bytes.Equal(fromFile, d.stored.Bytes()) {
			return d.item.Content, nil
		}
	}
	return c.format(d.stored.Bytes())
}

// checkFuncFor returns a form's check function for a file parser.
func checkFuncFor[File any](parse func([]byte) (File, error)) func(*folder.Item) error {
	return func(item *folder.Item) error {
		_, err := parse(item.Content)
		return cmp.Or(err, window.CheckName(item.Name))
	}
}

// statusesOf returns the status of each stored definition of a type, or none if the type has no owners.
func statusesOf(ctx context.Context, api *client.Client, typ string) (statuses, error) {
	if !isOwned(typ) {
		return statuses{}, nil
	}
	return forms[typ].statuses(ctx, api)
}

// allNames makes the calls below list every definition of their type.
const allNames = ""

// The following functions implement form.statuses. After an error, they also return the statuses
// of any definitions that were listed.

func runbookStatuses(ctx context.Context, api *client.Client) (statuses, error) {
	views, err := api.Runbooks(ctx, allNames)
	byName := statuses{}
	for _, v := range views {
		byName[v.Name] = runbooks.StatusOf(&v)
	}
	return byName, err
}

func windowStatuses(ctx context.Context, api *client.Client) (statuses, error) {
	views, err := api.Windows(ctx, allNames)
	byName := statuses{}
	for _, v := range views {
		byName[v.Name] = windows.StatusOf(&v)
	}
	return byName, err
}

func associationStatuses(ctx context.Context, api *client.Client) (statuses, error) {
	views, err := api.Associations(ctx, allNames)
	byName := statuses{}
	for _, v := range views {
		byName[v.Name] = associations.StatusOf(&v)
	}
	return byName, err
}

func notificationStatuses(ctx context.Context, api *client.Client) (statuses, error) {
	views, err := api.Notifications(ctx, allNames)
	byName := statuses{}
	for _, v := range views {
		byName[v.Name] = notifications.StatusOf(&v)
	}
	return byName, err
}
