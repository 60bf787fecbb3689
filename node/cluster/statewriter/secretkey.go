package statewriter

// Secret parameters are encrypted to a key that the voters hold. A grant lets hosts read the secrets
// below a path, which is the grant's name. Each of its readers selects hosts by label, or all hosts
// if it has no labels. For example, the grant /db with the reader role=db lets every host with that
// label read /db/password. So both storing a grant and labeling a host can give access to secrets.

import (
	"context"
	"encoding/json"
	"fmt"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// rotateSecretKey creates a new encryption key for secrets, unless the key has changed since
// the operator read it.
func (w *Writer) rotateSecretKey(ctx context.Context, body, _ []byte) ([]byte, error) {
	var req fleet.RotateSecretKeyRequest
	if err := wire.StrictJSON(body, &req); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the request: %v", err)
	}

	key := w.cfg.FSM.Store().SecretKey()
	if key == nil || int64(key.N) == int64(req.After) {
		next, err := w.cfg.NextSecretKey(ctx)
		if err != nil {
			return nil, err
		}
		key = next
	}
	return json.Marshal(fleet.RotateSecretKeyResult{Number: int(key.N)})
}

// checkEncryptionKey rejects a secret that is not encrypted to the current voters' key,
// because a former voter could decrypt it.
func (w *Writer) checkEncryptionKey(name string, attributes map[string]string) error {
	if attributes[definition.ParameterType] != definition.TypeSecureString {
		return nil
	}

	store := w.cfg.FSM.Store().Snapshot()
	latest := store.SecretKey()
	used := attributes[definition.ParameterKey]
	if latest == nil || used != fmt.Sprint(latest.N) || store.SecretKeyDue() {
		return fleet.CodeErrorf(fleet.Conflict, fleet.CodeOldSecretKey,
			"%s is encrypted with secret key %.20s, which is not the latest", name, used).
			WithHint("encrypt it again with: fleet param put %s --secret", name)
	}
	return nil
}

// A labelCheck is one of the methods of policy.Grants.
type labelCheck func(policy.Grants, *fleet.Operator, map[string]string) error

// authorizeLabels rejects labels that would give hosts secrets that the signer may not read.
func (w *Writer) authorizeLabels(proof []byte, labels map[string]string, check labelCheck) error {
	operator, err := w.signer(proof)
	if err != nil {
		return err
	}
	grants, err := engine.Grants(w.cfg.FSM.Store().Snapshot().View)
	if err != nil {
		return err
	}
	return check(grants, operator, labels)
}

// authorizeGrant rejects a grant unless its signer and its owner may read the secrets below its
// path. A grant has no effect while its owner lacks that permission. The signer must also be allowed
// to define grants for the hosts that each reader selects.
func (w *Writer) authorizeGrant(item *entry.DefineItemV1, content, proof []byte) error {
	operator, err := w.signer(proof)
	if err != nil {
		return err
	}
	if err := authz.Allowed(*operator, ops.GetSecrets.Name); err != nil {
		return err
	}
	read := policy.Request{Operation: ops.GetSecrets.Name, Name: item.Name}
	if err := policy.Of(operator).Check(read); err != nil {
		return err
	}

	g, err := definition.ParseGrant(content)
	if err != nil {
		return err
	}
	for _, r := range g.Readers {
		hosts := &policy.Host{Name: r.Hosts(), Labels: r.Labels}
		if err := policy.Of(operator).Check(policy.Request{Operation: policy.DefineGrant, Name: item.Name, Host: hosts}); err != nil {
			return err
		}
	}

	ownerName := fleet.OperatorName(item.Attributes[fleet.OwnerAttribute])
	if owner := w.cfg.FSM.Store().ServiceAccountAt(ownerName, state.Present); owner != nil {
		return policy.Of(owner).Check(read)
	}
	return nil // Apply rejects an unknown owner
}
