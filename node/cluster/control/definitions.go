package control

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
)

// define changes definitions of one type. The body holds the signed request and the contents
// that it references by digest.
func (c *Control) define(ctx context.Context, t definition.Type, body, proof []byte) ([]byte, error) {
	var sent fleet.SignedDefine
	if err := wire.StrictJSON(body, &sent); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the request: %v", err)
	}
	if err := c.authenticate(t.Operation(), sent.Request, proof); err != nil {
		return nil, err
	}
	req, err := entry.ParseDefine(sent.Request)
	if err != nil {
		return nil, err
	}
	if t.Level > 0 || req.NeedsRoleLevel() {
		if err := c.requireLevel(ctx, max(t.Level, entry.RoleLevel)); err != nil {
			return nil, err
		}
	}
	contents := map[fleet.Digest][]byte{}
	for _, b := range sent.Contents {
		contents[fleet.Sum(b)] = b
	}
	result := fleet.DefineResult{Items: []fleet.DefinedItem{}}
	for i := range req.Items {
		item := &req.Items[i]
		for _, l := range item.Labels {
			if !t.Labels.Allows(l.Label) {
				return nil, fleet.Errorf(fleet.Invalid, "%s cannot have the version label %s", item.Name, l.Label)
			}
		}
		if b, there := contents[item.Digest()]; there {
			if err := t.Check(item.Name, b, item.Attributes); err != nil {
				return nil, fmt.Errorf("%s: %w", item.Name, err)
			}
			if err := c.checkEncryptionKey(item.Name, item.Attributes); err != nil {
				return nil, err
			}
			switch t.Name {
			case fleet.GrantType:
				err = c.mayGrant(item, b, proof)
			case fleet.RoleType:
				err = cmp.Or(checkRole(item.Name, b), c.requireAccessLevel(ctx, b))
			case "Baseline":
				err = window.In(item.Name, checkBaseline(c.cfg.FSM.Store().View, b))
			case fleet.ProviderType:
				err = checkProvider(c.cfg.FSM.Store().View, b, c.cfg.Now().UnixNano())
			case fleet.SnapshotType:
				err = checkSnapshot(c.cfg.FSM.Store().View, item.Name, b)
			case fleet.SnapshotLabelType:
				err = checkSnapshotLabel(c.cfg.FSM.Store().View, item.Name, b)
			case fleet.RunbookType:
				err = window.In(item.Name, c.checkRunbook(ctx, b))
			case fleet.WindowType:
				err = window.In(item.Name, c.checkWindow(item, b, proof))
			case fleet.AssociationType:
				err = window.In(item.Name, c.checkAssociation(item, b, proof))
			case fleet.NotificationType:
				err = window.In(item.Name, c.checkNotification(item, b, proof))
			}
			if err := cmp.Or(err, checkScans(c.cfg.FSM.Store().View, t.Name, item.Name, b)); err != nil {
				return nil, err
			}
		}
		if item.Remove && t.Name == fleet.RunbookType {
			if err := c.checkRunbookRemoval(item, proof); err != nil {
				return nil, err
			}
		}
		if item.Remove && t.Name == fleet.SnapshotType {
			err = checkSnapshotRemoval(c.cfg.FSM.Store().View, item.Name)
		} else if item.Remove && t.Name == fleet.SnapshotLabelType {
			err = checkUnused(c.cfg.FSM.Store().View, t.Noun, item.Name)
		} else if item.Remove && t.Name == fleet.HardeningContentType {
			err = checkContentRemoval(c.cfg.FSM.Store().View, item.Name)
		}
		if err != nil {
			return nil, err
		}
		result.Items = append(result.Items, fleet.DefinedItem{Name: item.Name, Version: item.Next()})
	}
	if err := checkCount(c.cfg.FSM.Store().View, t, req.Items); err != nil {
		return nil, err
	}
	e := &entry.Define{Authority: c.authority(sent.Request, proof), Type: t.Name, Contents: sent.Contents}
	if _, err := c.propose(ctx, e); err != nil {
		return nil, err
	}
	return json.Marshal(result)
}

// documentOf returns the content and version of a request's document, which is either built in
// or stored.
func (c *Control) documentOf(req *entry.SendCommandV1) (content []byte, version string, err error) {
	if content, version, ok := document.BuiltinByDigest(req.DocumentName, req.DocumentHash); ok {
		return content, version, nil
	}
	if versions := document.BuiltinVersions(req.DocumentName); versions != nil {
		return versions[0], "1", nil // Apply rejects the unknown digest
	}
	store := c.cfg.FSM.Store().Snapshot()
	v, err := store.FindVersion(entry.DocumentType, req.DocumentName, req.DocumentVersion)
	if err != nil {
		e := fleet.CodeErrorf(fleet.NotFound, "InvalidDocument", "%v", err)
		return nil, "", e.WithHint("list them with: fleet document ls")
	}
	return store.DefinedContent(v.Content), fmt.Sprint(v.N), nil
}
