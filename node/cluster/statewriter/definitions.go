package statewriter

import (
	"context"
	"encoding/json"
	"fmt"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
)

// define changes definitions of one type. The body holds the signed request and the contents
// that it references by digest.
func (w *Writer) define(ctx context.Context, t definition.Type, body, proof []byte) ([]byte, error) {
	var sent fleet.SignedDefine
	if err := wire.StrictJSON(body, &sent); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the request: %v", err)
	}
	return w.defineSigned(ctx, t, sent, proof)
}

// defineSigned is define for a decoded body.
func (w *Writer) defineSigned(ctx context.Context, t definition.Type, sent fleet.SignedDefine, proof []byte) ([]byte, error) {
	if err := w.authenticate(t.Operation(), sent.Request, proof); err != nil {
		return nil, err
	}

	req, err := entry.ParseDefine(sent.Request)
	if err != nil {
		return nil, err
	}
	if err := req.CheckDigests(); err != nil {
		return nil, err
	}
	if err := w.requireLevel(ctx, t.Level); err != nil {
		return nil, err
	}

	contents := map[fleet.Digest][]byte{}
	for _, b := range sent.Contents {
		contents[fleet.Sum(b)] = b
	}
	result := fleet.DefineResult{Items: []fleet.DefinedItem{}}
	for i := range req.Items {
		item := &req.Items[i]
		if err := w.checkItem(t, item, contents, proof); err != nil {
			return nil, err
		}
		result.Items = append(result.Items, fleet.DefinedItem{Name: item.Name, Version: item.Next()})
	}
	if err := checkCount(w.cfg.FSM.Store().View, t, req.Items); err != nil {
		return nil, err
	}

	e := &entry.Define{Authority: w.newAuthority(sent.Request, proof), Type: t.Name, Contents: sent.Contents}
	if _, err := w.propose(ctx, e); err != nil {
		return nil, err
	}
	return json.Marshal(result)
}

// checkItem validates the change of one definition. contents holds the request's contents.
func (w *Writer) checkItem(t definition.Type, item *entry.DefineItemV1, contents map[fleet.Digest][]byte, proof []byte) error {
	for _, l := range item.Labels {
		if !t.Labels.Allows(l.Label) {
			return fleet.Errorf(fleet.Invalid, "%s cannot have the version label %s", item.Name, l.Label)
		}
	}

	if content, ok := contents[item.Digest()]; ok {
		if err := t.Check(item.Name, content, item.Attributes); err != nil {
			return fmt.Errorf("%s: %w", item.Name, err)
		}
		if err := w.checkEncryptionKey(item.Name, item.Attributes); err != nil {
			return err
		}
		if err := w.checkAgainstState(t, item, content, proof); err != nil {
			return policy.WithTemplateRemedy(err)
		}
		if err := checkScans(w.cfg.FSM.Store().View, t.Name, item.Name, content); err != nil {
			return err
		}
	}

	if item.Remove {
		return w.checkItemRemoval(t, item, proof)
	}
	return nil
}

// checkAgainstState runs the checks of a type that need the fleet's state or the signer.
func (w *Writer) checkAgainstState(t definition.Type, item *entry.DefineItemV1, content, proof []byte) error {
	v := w.cfg.FSM.Store().View
	switch t.Name {
	case fleet.GrantType:
		return w.authorizeGrant(item, content, proof)
	case fleet.RoleType:
		return checkRole(item.Name, content)
	case fleet.ProviderType:
		return checkProvider(v, content, w.cfg.Now().UnixNano())
	case fleet.SnapshotType:
		return checkSnapshot(v, item.Name, content)
	case fleet.SnapshotLabelType:
		return checkSnapshotLabel(v, item.Name, content)
	case fleet.SnapshotDefaultType:
		return checkSnapshotDefault(v, content)
	case fleet.WindowType:
		return window.InField(item.Name, w.checkWindow(item, content, proof))
	case fleet.AssociationType:
		return window.InField(item.Name, w.checkAssociation(item, content, proof))
	case fleet.NotificationType:
		return window.InField(item.Name, w.checkNotification(item, content, proof))
	}
	return nil
}

// checkItemRemoval rejects the removal of a definition that is in use.
func (w *Writer) checkItemRemoval(t definition.Type, item *entry.DefineItemV1, proof []byte) error {
	v := w.cfg.FSM.Store().View
	switch t.Name {
	case fleet.RunbookType:
		return w.checkRunbookRemoval(item, proof)
	case fleet.SnapshotType:
		return checkSnapshotRemoval(v, item.Name)
	case fleet.SnapshotLabelType:
		return checkUnused(v, t.Noun, item.Name)
	case fleet.HardeningContentType:
		return checkContentRemoval(v, item.Name)
	}
	return nil
}

// documentOf returns the content and version of a request's document, which is either built in
// or stored.
func (w *Writer) documentOf(req *entry.SendCommandV1) (content []byte, version string, err error) {
	if content, version, ok := document.BuiltinByDigest(req.DocumentName, req.DocumentHash); ok {
		return content, version, nil
	}
	if versions := document.BuiltinVersions(req.DocumentName); versions != nil {
		return versions[0], "1", nil // Apply rejects the unknown digest
	}

	store := w.cfg.FSM.Store().Snapshot()
	v, err := store.FindVersion(entry.DocumentType, req.DocumentName, req.DocumentVersion)
	if err != nil {
		e := fleet.CodeErrorf(fleet.NotFound, "InvalidDocument", "%v", err)
		return nil, "", e.WithHint("list them with: fleet document ls")
	}
	return store.DefinedContent(v.Content), fmt.Sprint(v.N), nil
}
