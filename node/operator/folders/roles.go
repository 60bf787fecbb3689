package folders

// A role's file names the documents that the role may run. The stored role is JSON, and "pins" them:
// it also has their digests, so that editing a document does not change what the role allows.
// This file converts between the two forms.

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
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

const defineRole = "DefineRole"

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
	if err := access.CheckLinkTargets(role); err != nil {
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

// pinRoles returns the folder's roles as they would be stored after the planned document
// changes. For a caller who may not change roles, it skips those that cannot be compared, and
// keeps all stored roles from being pruned.
func (p *Plan) pinRoles(ctx context.Context, api *client.Client, items, documents []*folder.Item, have *stored) (pinned []*folder.Item, _ error) {
	if len(items)+len(have.newest)+len(have.unreadable) == 0 {
		return nil, nil
	}
	mayDefine, err := access.May(ctx, api, defineRole, "")
	if err != nil {
		return nil, err
	}

	pinner := access.NewPinner(newPlannedStore(ctx, api, p.Changes))
	var skipped []string
	p.RoleFiles = map[string]string{}
	for _, item := range items {
		p.RoleFiles[item.Name] = item.File
		old, visible := have.newest[item.Name]
		role, warnings, err := pinRole(pinner, item)

		// A caller with limited roles cannot tell a missing role from one that they may not read.
		hidden := !visible && api.Limited()
		denied := fleet.KindOf(err) == fleet.Denied
		switch {
		case !mayDefine && (hidden || denied):
			skipped = append(skipped, item.Name)
			p.denied = append(p.denied, item)
			continue
		case fleet.NewerObject.In(err): // the role names a document that this release cannot read
			p.skipDependent(item, have, err)
			continue
		case err != nil:
			return nil, fmt.Errorf("%s: %w", item.File, err)
		}

		if !definitions.Matches(&old, role.Content, nil) {
			before, after := roleOf(old.Bytes()), roleOf(role.Content)
			p.warnings = slices.Concat(
				p.warnings,
				warnings,
				outsideEditWarnings(&old, role, documents),
				access.ReviewRoleApprovers(ctx, api, item.Name, before.Approvers, after.Approvers),
				access.DroppedLimits(item.Name, before, after),
			)
		}
		pinned = append(pinned, role)
	}

	have.keepFromPruning(fleet.RoleType, pinned, func(string) bool { return mayDefine })
	if len(skipped) > 0 {
		p.warnings = append(p.warnings, fleet.Warning{
			Message: "skipped roles that you cannot read, or whose documents you cannot read: " + folder.Sample(skipped),
			Remedy:  "to apply them, use an operator with the permission " + defineRole,
		})
	}
	return pinned, nil
}

// outsideEditWarnings warns if a role starts to allow another version of a document that is not
// in the folder, and so was not reviewed with it.
func outsideEditWarnings(old *fleet.DefinitionView, role *folder.Item, documents []*folder.Item) (warnings []fleet.Warning) {
	before, after := digestsOf(old.Bytes()), digestsOf(role.Content)
	for _, name := range slices.Sorted(maps.Keys(after)) {
		added := slices.ContainsFunc(after[name], func(digest string) bool { return !slices.Contains(before[name], digest) })
		inFolder := slices.ContainsFunc(documents, func(d *folder.Item) bool { return d.Name == name })
		wasAllowed := before[name] != nil // a new name shows in the role's file, and is reviewed there
		if added && wasAllowed && !inFolder {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("role %s: this change allows another version of %s, which is not in the folder", role.Name, name),
				Remedy:  "review it with: fleet document diff " + name,
			})
		}
	}
	return warnings
}

// roleOf decodes a stored role. It returns an empty role if there is none.
func roleOf(content []byte) *fleet.AccessRole {
	role, err := access.DecodeRole(&fleet.DefinitionView{Content: string(content)})
	if err != nil { // there is no earlier version
		return new(fleet.AccessRole)
	}
	return &role.AccessRole
}

// digestsOf returns the digests that a stored role pins, by document name.
func digestsOf(content []byte) map[string][]string {
	digests := map[string][]string{}
	for _, r := range roleOf(content).Rules {
		for _, d := range r.Documents {
			digests[d.Name] = append(digests[d.Name], d.SHA256...)

			// A document can run others, by a reference such as "deploy:3". Those are pinned too.
			for reference, digest := range d.Includes {
				name, _ := fleet.CutSelector(document.NameOf(reference))
				digests[name] = append(digests[name], digest)
			}
		}
	}
	return digests
}

// exportRole returns the file content for a stored role. An existing file is kept if applying it
// would change nothing.
func exportRole(_ context.Context, _ *Edit, d pair) ([]byte, error) {
	if d.item != nil {
		if pinned, _, err := pinRole(d.pinner, d.item); err == nil && definitions.Matches(d.stored, pinned.Content, nil) {
			return d.item.Content, nil
		}
	}
	return roleFile(d.stored.Name, d.stored.Bytes())
}

func checkRole(item *folder.Item) error {
	_, err := access.ReadRole(item.Name, item.Content)
	return err
}
