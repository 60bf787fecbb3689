package folders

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

	// statuses is set only for an owned type.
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
	fleet.RoleType:            {check: checkRole, export: exportRole}, // pinRoles converts them together
	fleet.FreezeType:          {check: checkFreeze, convert: convertFreeze, export: exportFreeze, text: freezeFile},
	fleet.RecordingPolicyType: plainForm(folder.ParseRecordingPolicy, folder.FormatRecordingPolicy),
	fleet.SnapshotType:        plainForm(folder.ParseSnapshot, folder.FormatSnapshot),
	fleet.SnapshotLabelType:   plainForm(folder.ParseSnapshotLabel, folder.FormatSnapshotLabel),
	fleet.SnapshotDefaultType: plainForm(folder.ParseSnapshotDefault, folder.FormatSnapshotDefault),
	fleet.BundleSignerType:    plainForm(folder.ParseBundleSigner, folder.FormatBundleSigner),
	fleet.RiskAcceptanceType:  plainForm(folder.ParseAcceptedRisk, folder.FormatAcceptedRisk),
	fleet.ProviderType:        {check: checkProvider, convert: convertProvider, export: exportProvider, text: providerText},
	fleet.RunbookType: {
		convert:  convertRunbook,
		export:   exportRunbook,
		statuses: statusesFuncFor((*client.Client).Runbooks, runbooks.StatusOf, func(v *fleet.RunbookView) string { return v.Name }),
	},
	fleet.WindowType: {
		check:    checkFuncFor(folder.ParseWindowFile),
		convert:  planOwned,
		export:   exportWindow,
		text:     windowText,
		statuses: statusesFuncFor((*client.Client).Windows, windows.StatusOf, func(v *fleet.WindowView) string { return v.Name }),
	},
	fleet.AssociationType: {
		check:    checkFuncFor(folder.ParseAssociationFile),
		convert:  planOwned,
		export:   exportAssociation,
		text:     associationText,
		statuses: statusesFuncFor((*client.Client).Associations, associations.StatusOf, func(v *fleet.AssociationView) string { return v.Name }),
	},
	fleet.NotificationType: {
		check:    checkFuncFor(folder.ParseNotificationFile),
		convert:  convertNotification,
		export:   exportNotification,
		text:     notificationText,
		statuses: statusesFuncFor((*client.Client).Notifications, notifications.StatusOf, func(v *fleet.NotificationView) string { return v.Name }),
	},
}

// plainForm is the form of a type whose conversion does not depend on the fleet.
func plainForm(parse, format func([]byte) ([]byte, error)) form {
	convert := func(item folder.Item) (_ *folder.Item, err error) {
		item.Content, err = parse(item.Content)
		if err != nil {
			return nil, err
		}
		return &item, definitions.Check(item.Type, item.Name, item.Content, nil)
	}

	return form{
		text: format,
		check: func(item *folder.Item) error {
			_, err := convert(*item)
			return err
		},
		convert: func(_ context.Context, _ *Plan, d pair) (*folder.Item, error) { return convert(*d.item) },
		export: func(_ context.Context, _ *Edit, d pair) ([]byte, error) {
			if d.item != nil {
				if stored, err := parse(d.item.Content); err == nil && bytes.Equal(stored, d.stored.Bytes()) {
					return d.item.Content, nil
				}
			}
			return format(d.stored.Bytes())
		},
	}
}

// checkFuncFor returns a form's check function for a file parser.
func checkFuncFor[File any](parse func([]byte) (File, error)) func(*folder.Item) error {
	return func(item *folder.Item) error {
		_, err := parse(item.Content)
		return cmp.Or(err, window.CheckName(item.Name))
	}
}

// statusesFuncFor returns a form's statuses function for an API call that lists definitions.
func statusesFuncFor[View any](list func(*client.Client, context.Context, string) ([]View, error), status func(*View) definitions.Status,
	name func(*View) string) func(context.Context, *client.Client) (statuses, error) {
	return func(ctx context.Context, api *client.Client) (statuses, error) {
		all, err := list(api, ctx, "")
		states := statuses{}
		for i := range all {
			states[name(&all[i])] = status(&all[i])
		}
		return states, err
	}
}

func statusesOf(ctx context.Context, api *client.Client, typ string) (statuses, error) {
	if !isOwned(typ) {
		return statuses{}, nil
	}
	return forms[typ].statuses(ctx, api)
}
