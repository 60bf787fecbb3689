package folders

// A role's item holds the text of its file. This file converts between that and the
// stored form, which is pinned JSON.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/spec/bind"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

const defineRole = "DefineRole"

// check returns the reason why an item cannot be applied, if it is known without the fleet.
func check(item *folder.Item) error {
	if item.Type != fleet.RoleType {
		return definitions.Check(item.Type, item.Name, item.Content, item.Attributes)
	}
	if _, err := access.ReadRole(item.Name, item.Content); err != nil {
		return fleet.Errorf(fleet.Invalid, "%v", err)
	}
	return nil
}

// pinRole returns a copy of a role's item with the content that would be stored.
func pinRole(pinner *access.Pinner, item *folder.Item) (*folder.Item, []fleet.Warning, error) {
	role, err := access.ReadRole(item.Name, item.Content)
	if err != nil {
		return nil, nil, err
	}
	warnings, err := pinner.Pin(item.Name, role, access.PinOptions{})
	if err != nil {
		return nil, nil, err
	}
	pinned := *item
	pinned.Content = policy.Encode(role)
	_, err = policy.Parse(item.Name, pinned.Content)
	return &pinned, warnings, err
}

// roleFile returns the stored form of a role as a file.
func roleFile(name string, content []byte) ([]byte, error) {
	role, err := access.DecodeRole(&fleet.DefinitionView{Name: name, Content: string(content)})
	if err != nil {
		return nil, err
	}
	return folder.FormatRole(&role.AccessRole)
}

// Texts returns the contents before and after an update, in a form for comparing lines.
func (f *Change) Texts() (before, after string) {
	a, b := f.Have.Bytes(), f.Item.Content
	if f.Type == fleet.RoleType {
		x, errX := roleFile(f.Name, a)
		y, errY := roleFile(f.Name, b)
		if errX == nil && errY == nil {
			a, b = x, y
		}
	}
	return string(a), string(b)
}

// plannedDocuments finds documents as they will be after a plan is applied.
type plannedDocuments struct {
	bind.Store
	changes []Change
}

func (s plannedDocuments) Find(typ, reference string) (*fleet.DefinitionView, error) {
	name, selector := fleet.CutSelector(reference)
	v, err := s.Store.Find(typ, reference)
	i := slices.IndexFunc(s.changes, func(c Change) bool { return c.Type == typ && c.Name == name })
	if i < 0 || err != nil && fleet.KindOf(err) != fleet.NotFound {
		return v, err
	}
	change := &s.changes[i]
	if change.Change == Remove {
		return nil, fleet.Errorf(fleet.NotFound, "document %s is not in the folder, and would be pruned", name)
	}
	isDefault := (selector == "" || selector == fleet.SelectDefault) && (err != nil || !slices.Contains(v.Labels, fleet.DefaultLabel))
	if !isDefault && selector != fleet.SelectNewest && (err == nil || selector != fmt.Sprint(change.From+1)) {
		return v, err
	}
	v = &fleet.DefinitionView{Name: name, SHA256: fleet.Sum(change.Item.Content).String()}
	v.SetBytes(change.Item.Content)
	return v, nil
}

// pinRoles returns the folder's roles as they would be stored once the planned documents
// are. For a caller who may not change roles, it skips those that cannot be compared, and
// keeps the others from being pruned.
func (r *Plan) pinRoles(ctx context.Context, api *client.Client, items, documents []*folder.Item, have *stored) (pinned []*folder.Item, _ error) {
	if len(items) == 0 {
		return nil, nil
	}
	mayDefine, err := access.May(ctx, api, defineRole, "")
	if err != nil {
		return nil, err
	}
	pinner := access.NewPinner(plannedDocuments{definitions.Store(ctx, api), r.Changes})
	var skipped []string
	r.RoleFiles = map[string]string{}
	for _, item := range items {
		r.RoleFiles[item.Name] = item.File
		old, visible := have.newest[item.Name]
		role, warnings, err := pinRole(pinner, item)
		switch {
		case !mayDefine && (!visible && api.Limited() || fleet.KindOf(err) == fleet.Denied):
			skipped = append(skipped, item.Name)
			continue
		case err != nil:
			return nil, fmt.Errorf("%s: %w", item.File, err)
		case !definitions.Matches(&old, role.Content, nil):
			r.roleWarnings = slices.Concat(r.roleWarnings, warnings, outsideEdits(&old, role, documents))
		}
		pinned = append(pinned, role)
	}
	if !mayDefine {
		maps.DeleteFunc(have.newest, func(name string, _ fleet.DefinitionView) bool {
			return !slices.ContainsFunc(pinned, func(item *folder.Item) bool { return item.Name == name })
		})
	}
	if len(skipped) > 0 {
		r.roleWarnings = append(r.roleWarnings, fleet.Warning{
			Message: "skipped roles that you cannot read, or whose documents you cannot read: " + folder.Sample(skipped),
			Remedy:  "to apply them, use an operator with the permission " + defineRole,
		})
	}
	return pinned, nil
}

// outsideEdits warns if a role starts to allow another version of a document that is not
// in the folder, and so was not reviewed with it.
func outsideEdits(old *fleet.DefinitionView, role *folder.Item, documents []*folder.Item) (warnings []fleet.Warning) {
	before, after := digestsOf(old.Bytes()), digestsOf(role.Content)
	for _, name := range slices.Sorted(maps.Keys(after)) {
		added := slices.ContainsFunc(after[name], func(digest string) bool { return !slices.Contains(before[name], digest) })
		if added && before[name] != nil && !slices.ContainsFunc(documents, func(d *folder.Item) bool { return d.Name == name }) {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("role %s: this change allows another version of %s, which is not in the folder", role.Name, name),
				Remedy:  "review it with: fleet document diff " + name,
			})
		}
	}
	return warnings
}

// digestsOf returns the digests that a stored role pins, by document name.
func digestsOf(content []byte) map[string][]string {
	role, err := access.DecodeRole(&fleet.DefinitionView{Content: string(content)})
	if err != nil { // there is no earlier version
		return nil
	}
	digests := map[string][]string{}
	for _, r := range role.Rules {
		for _, d := range r.Documents {
			digests[d.Name] = append(digests[d.Name], d.SHA256...)
			for reference, digest := range d.Includes {
				name, _ := fleet.CutSelector(document.NameOf(reference))
				digests[name] = append(digests[name], digest)
			}
		}
	}
	return digests
}

// exportRoles adds the stored roles to an export. A file that already yields the stored role
// is kept as it is. New files are written only for a caller who could apply them.
func (x *Edit) exportRoles(ctx context.Context, api *client.Client, roles map[string]fleet.DefinitionView) error {
	if len(roles) == 0 {
		return nil
	}
	mayDefine, err := access.May(ctx, api, defineRole, "")
	if err != nil {
		return err
	}
	pinner := access.NewPinner(definitions.Store(ctx, api))
	var omitted []string
	for _, name := range slices.Sorted(maps.Keys(roles)) {
		v := roles[name]
		i := slices.IndexFunc(x.Folder.Items, func(item *folder.Item) bool { return item.Type == fleet.RoleType && item.Name == name })
		if i < 0 && !mayDefine {
			omitted = append(omitted, name)
			continue
		}
		if i >= 0 {
			item := x.Folder.Items[i]
			if pinned, _, err := pinRole(pinner, item); err == nil && definitions.Matches(&v, pinned.Content, nil) {
				x.Items = append(x.Items, item)
				continue
			}
		}
		text, err := roleFile(name, v.Bytes())
		if err != nil {
			return err
		}
		x.Items = append(x.Items, &folder.Item{Type: fleet.RoleType, Name: name, Content: text})
	}
	if len(omitted) > 0 {
		x.Notes = append(x.Notes, "roles are exported only with the permission "+defineRole+"; omitted: "+folder.Sample(omitted))
	}
	return nil
}
