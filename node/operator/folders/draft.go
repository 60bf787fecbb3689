package folders

// This file lets an editor open, save and delete one definition, such as a role or a maintenance
// window. It reuses the code of "fleet apply", by presenting the edited text as a folder whose only
// file is NAME.yaml. That file does not exist, so its name is removed from messages.

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/providers"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// A Draft is one definition in an editor. It is applied like a folder with a single file.
type Draft struct {
	Type, Name string
	Version    uint32 // the version that it replaces; 0 creates the definition
	Text       string // the file
	Fields     string // the file as JSON, for a form; if it is set, it replaces Text
}

var draftTypes = []string{
	fleet.WindowType, fleet.FreezeType, fleet.AssociationType, fleet.NotificationType,
	folder.Document, folder.Baseline, fleet.RunbookType, fleet.RoleType, fleet.ProviderType,
}

func checkReference(typ, name string) error {
	switch {
	case !slices.Contains(draftTypes, typ):
		return operator.UnknownValue("type", typ, draftTypes...)
	case name == "":
		return operator.Usagef("a name is required")
	}
	return entry.CheckDefinitionName(name)
}

// OpenDraft returns the newest version of a definition. Fields is set if fleet wrote the text.
func OpenDraft(ctx context.Context, api *client.Client, typ, name string) (*Draft, error) {
	if err := checkReference(typ, name); err != nil {
		return nil, err
	}
	v, err := definitions.Find(ctx, api, typ, name+":"+fleet.SelectNewest)
	if err != nil {
		return nil, err
	}
	d := &Draft{Type: typ, Name: v.Name, Version: v.Version, Text: string(v.Bytes())}

	// Documents, baselines and runbooks are edited as text. The other types are stored in another form, so
	// they are exported as a file first.
	if !isConverted(typ) || typ == fleet.RunbookType {
		return d, nil
	}

	states, err := statusesOf(ctx, api, typ)
	if err != nil {
		return nil, err
	}
	text, err := forms[typ].export(ctx, new(Edit), pair{api: api, stored: v, state: states[name]})
	if err != nil {
		return nil, err
	}
	tree, err := datafile.Parse(text, datafile.Options{MaxSize: folder.MaxWindowFile})
	if err != nil {
		return nil, err
	}
	d.Text = string(text)
	d.Fields = string(tree.JSON())
	return d, nil
}

// File returns the draft's file.
func (d *Draft) File() (string, error) {
	if d.Fields == "" {
		return d.Text, nil
	}
	return datafile.ToYAML([]byte(d.Fields))
}

// stripFileName removes the name of the draft's file from a message, because the user has not seen it.
// For example, "nightly.yaml:3:5: unknown field" becomes "line 3:5: unknown field".
func (d *Draft) stripFileName(text string) string {
	file := d.Name + ".yaml"
	if d.Fields != "" {
		// A form has no lines, so remove all of "FILE:LINE:COLUMN: ".
		position := regexp.MustCompile(regexp.QuoteMeta(file) + `(:\d+)+: `)
		text = position.ReplaceAllString(text, "")
	}
	return strings.NewReplacer(
		file+": ", "",
		file+":", "line ",
		file, "the YAML",
		", which is not in the folder", "",
	).Replace(text)
}

// editorError applies stripFileName to an error and its hint, if that changes the error's text.
func (d *Draft) editorError(err error) error {
	text := d.stripFileName(err.Error())
	if text == err.Error() {
		return err
	}
	hint := d.stripFileName(fleet.HintOf(err))
	return fleet.Errorf(fleet.KindOf(err), "%s", text).WithHint("%s", hint)
}

// checkCanDefine fails for a definition that Compare would skip.
func checkCanDefine(ctx context.Context, api *client.Client, typ, name string) error {
	if !definition.Of(typ).AdminOnly {
		return access.Require(ctx, api, definition.Of(typ).Operation(), name)
	}
	may, err := providers.MayDefine(ctx, api)
	if err != nil {
		return err
	}
	if !may {
		return policy.Denied("changing %s %s requires a key with all permissions and no expiry", definitions.TypeName(typ), name)
	}
	return nil
}

// plan trims d.Name, validates the draft, and compares it with the fleet. It fails if saving would
// replace another version than the one that was opened.
func (d *Draft) plan(ctx context.Context, api *client.Client) (*Plan, error) {
	d.Name = strings.TrimSpace(d.Name)
	text, err := d.File()
	if err != nil {
		return nil, err
	}
	if err := checkReference(d.Type, d.Name); err != nil {
		return nil, err
	}

	item := &folder.Item{Type: d.Type, Name: d.Name, File: d.Name + ".yaml"}
	item.Content, err = savedtext.Decode([]byte(text))
	if err != nil {
		return nil, operator.Usagef("%s", err)
	}
	invalid := check(item)
	denied := checkCanDefine(ctx, api, d.Type, d.Name)
	if err := cmp.Or(invalid, denied); err != nil {
		return nil, err
	}

	const withContents = true
	plan, err := Compare(ctx, api, "", []*folder.Item{item}, Scope{}, withContents)
	if err != nil {
		return nil, d.editorError(err)
	}
	if len(plan.Skipped) > 0 { // this release cannot read the definition
		return nil, plan.Skipped[0].Err()
	}
	if err := d.checkVersion(plan); err != nil {
		return nil, err
	}
	return plan, nil
}

// checkVersion fails if the plan would overwrite a version that the user has not opened.
func (d *Draft) checkVersion(plan *Plan) error {
	// The plan has at most one change, because it covers one file and deletes nothing.
	what := definitions.TypeName(d.Type) + " " + d.Name
	unchanged := len(plan.Changes) == 0 && d.Version > 0
	replacesOpenedVersion := len(plan.Changes) > 0 && plan.Changes[0].From == d.Version
	switch {
	case unchanged, replacesOpenedVersion:
		return nil
	case d.Version == 0:
		return fleet.Errorf(fleet.Conflict, "%s already exists", what).WithHint("choose another name, or edit that one")
	default:
		return fleet.Errorf(fleet.Conflict, "%s was changed or deleted after you opened it", what).
			WithHint("copy your YAML, discard your changes, and edit it again")
	}
}

// Save stores the draft, and returns the warnings that apply only then.
func (d *Draft) Save(ctx context.Context, api *client.Client) (warnings []fleet.Warning, _ error) {
	r, err := d.plan(ctx, api)
	if err != nil {
		return nil, err
	}

	// Changing a provider can suspend logins. Finding those needs the state before the change.
	suspended := func() []fleet.Warning { return nil }
	if d.Type == fleet.ProviderType {
		suspended = providers.WatchLogins(ctx, api)
	}
	if err := r.Apply(ctx, api); err != nil {
		return nil, err
	}

	if d.Type == folder.Document {
		warnings = access.StaleRoles(ctx, api, []string{d.Name}, nil)
	}
	return slices.Concat(warnings, suspended(), definitions.Warnings(r.Pinned)), nil
}

// RemoveOne deletes a definition of a type that has drafts.
func RemoveOne(ctx context.Context, api *client.Client, typ, name string) error {
	if err := checkReference(typ, name); err != nil {
		return err
	}

	var gone []error // set if it was already deleted, which also counts as a failure here
	var err error
	if typ == fleet.RunbookType {
		gone, err = runbooks.Remove(ctx, api, name)
	} else {
		gone, err = definitions.Remove(ctx, api, typ, []string{name})
	}
	return cmp.Or(err, errors.Join(gone...))
}
