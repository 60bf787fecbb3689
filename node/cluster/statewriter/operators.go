package statewriter

import (
	"context"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/node/trust/authz"
	"fleet/raftfsm/entry"
)

func (w *Writer) createOperator(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseCreateOperator(body)
	if err != nil {
		return nil, err
	}
	return w.proposeOperator(ctx, req.May, &entry.CreateOperator{Authority: w.newAuthority(body, proof)})
}

// Appoint commits an operator appointment signed by the root key, through the leader.
func (w *Writer) Appoint(ctx context.Context, body, proof []byte) ([]byte, error) {
	return w.route(ctx, opAppoint, body, proof)
}

func (w *Writer) appointOperator(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseCreateOperator(body)
	if err != nil {
		return nil, err
	}
	return w.proposeOperator(ctx, req.May, &entry.AppointOperator{Authority: w.newAuthority(body, proof)})
}

func (w *Writer) putOperator(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParsePutOperator(body)
	if err != nil {
		return nil, err
	}
	return w.proposeOperator(ctx, req.May, &entry.PutOperator{Authority: w.newAuthority(body, proof)})
}

// proposeOperator proposes an entry that sets an operator's permissions.
func (w *Writer) proposeOperator(ctx context.Context, may []string, body entry.Body) ([]byte, error) {
	if err := checkGrantable(may); err != nil {
		return nil, err
	}
	o, err := proposeAs[*fleet.Operator](ctx, w, body)
	if err != nil {
		return nil, err
	}
	w.cfg.Logger.Info("operator permissions set", "operator", o.Name, "may", o.May, "roles", o.Roles, "by", body.Kind())
	return json.Marshal(fleet.CreateOperatorResult{Operator: OperatorView(o)})
}

func (w *Writer) deleteOperator(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseDeleteOperator(body); err != nil {
		return nil, err
	}
	name, err := proposeAs[fleet.OperatorName](ctx, w, &entry.DeleteOperator{Authority: w.newAuthority(body, proof)})
	if err != nil {
		return nil, err
	}
	w.cfg.Logger.Info("operator revoked", "operator", name)
	return json.Marshal(fleet.DeleteOperatorResult{})
}

// OperatorView returns the API representation of an operator.
func OperatorView(o *fleet.Operator) fleet.OperatorView {
	v := fleet.OperatorView{
		Name:    o.Name,
		Keys:    []string{}, // empty lists are encoded as [], not null
		May:     append([]string{}, o.May...),
		Created: fleet.InstantOf(o.Created),
		Roles:   o.Roles,
		Service: o.Service(),
	}
	if o.Until != 0 {
		v.Until = fleet.InstantOf(o.Until)
	}
	for _, k := range o.Keys {
		v.Keys = append(v.Keys, k.Text())
	}
	return v
}

// checkGrantable rejects unknown operations. Apply accepts any name, because the
// operations change with releases.
func checkGrantable(operations []string) error {
	for _, operation := range operations {
		if !authz.Grantable(operation) {
			return fleet.CodeErrorf(fleet.Invalid, "ValidationException", "there is no operation %.64q to grant", operation).
				WithHint("list them with: fleet operator add --help")
		}
	}
	return nil
}
