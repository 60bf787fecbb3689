package statewriter

// Secret parameters are encrypted to a key that the voters hold. A grant lets hosts read the secrets
// below a path, which is the grant's name. Each of its readers selects hosts by label, or all hosts
// if it has no labels. For example, the grant /db with the reader role=db lets every host with that
// label read /db/password. So both storing a grant and labeling a host can give access to secrets.

import (
	"context"
	"encoding/json"
	"fmt"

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
func (c *Control) rotateSecretKey(ctx context.Context, body, _ []byte) ([]byte, error) {
	var req fleet.RotateSecretKeyRequest
	if err := wire.StrictJSON(body, &req); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the request: %v", err)
	}

	key := c.cfg.FSM.Store().SecretKey()
	if key == nil || int64(key.N) == int64(req.After) {
		next, err := c.cfg.NextSecretKey(ctx)
		if err != nil {
			return nil, err
		}
		key = next
	}
	return json.Marshal(fleet.RotateSecretKeyResult{Number: int(key.N)})
}

// checkEncryptionKey rejects a secret that is not encrypted to the current voters' key,
// because a former voter could decrypt it.
func (c *Control) checkEncryptionKey(name string, attributes map[string]string) error {
	if attributes[definition.ParameterType] != definition.TypeSecureString {
		return nil
	}

	store := c.cfg.FSM.Store().Snapshot()
	latest := store.SecretKey()
	used := attributes[definition.ParameterKey]
	if latest == nil || used != fmt.Sprint(latest.N) || store.SecretKeyDue() {
		return fleet.CodeErrorf(fleet.Conflict, fleet.CodeOldSecretKey,
			"%s is encrypted with secret key %.20s, which is not the latest", name, used).
			WithHint("encrypt it again with: fleet param put %s --secret", name)
	}
	return nil
}

// authorizeLabels rejects labels that a grant selects unless the operator may read the grant's
// secrets, since they could otherwise label a host they control. joins is set if the labels are for
// hosts that have yet to join the fleet. Those also gain access through grants to all hosts.
func (c *Control) authorizeLabels(proof []byte, tags []entry.Tag, joins bool) error {
	operator, err := c.signer(proof)
	if err != nil {
		return err
	}

	store := c.cfg.FSM.Store()
	may := policy.Of(operator)
	for _, d := range store.DefinitionsOfType(fleet.GrantType) {
		if d.Newest().Removed || may.Allows(policy.Request{Operation: ops.GetSecrets.Name, Name: d.Name}) {
			continue
		}
		grant, err := definition.ParseGrant(store.DefinedContent(d.Newest().Content))
		if err != nil {
			return err
		}

		for _, reader := range grant.Readers {
			hosts := selectedBy(reader, tags, joins)
			if hosts == "" {
				continue
			}
			if operator.Limited() && hasRoot(may, reader, tags) {
				continue // they can read the secrets on those hosts anyway
			}
			return errLabelDenied(operator, hosts, d.Name)
		}
	}
	return nil
}

// selectedBy describes the hosts that the tags could add to a grant's reader, or returns "". One
// matching label is enough, because a host may already have the others.
func selectedBy(reader fleet.Reader, tags []entry.Tag, joins bool) (hosts string) {
	if joins && len(reader.Labels) == 0 {
		return "every host that joins"
	}
	for _, tag := range tags {
		if value, ok := reader.Labels[tag.Key]; ok && value == tag.Value {
			hosts = fmt.Sprintf("hosts with the label %s=%s", tag.Key, tag.Value)
		}
	}
	return hosts
}

// errLabelDenied returns the error for a label that would let hosts read the secrets below path.
func errLabelDenied(operator *fleet.Operator, hosts, path string) error {
	// Do not reveal the names of parameters that the operator cannot list.
	if !policy.Of(operator).Allows(policy.Request{Operation: policy.ReadParameters, Name: path}) {
		path = "parameters outside your roles"
	}

	hint := "ask an operator who has the permission GetSecrets"
	if operator.Limited() {
		hint = "this requires a role with GetSecrets for those parameters, or one that allows any command as root on those hosts"
	}
	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "%s may read %s, but operator %s may not",
		hosts, path, operator.Name).
		WithHint("%s", hint)
}

// hasRoot reports whether the permissions allow running any command as root on the hosts that
// reader r selects. Root can read the granted secrets there anyway. If r has no labels, the
// hosts are selected by tags.
func hasRoot(may *policy.Permissions, r fleet.Reader, tags []entry.Tag) bool {
	host := &policy.Host{Labels: r.Labels}
	if len(r.Labels) == 0 {
		host.Labels = entry.Labels(tags)
	}
	return may.Allows(policy.Request{Operation: policy.SendCommand, Host: host, Account: "root"})
}

// authorizeGrant rejects a grant unless its signer and its owner may read the secrets below its
// path. A grant has no effect while its owner lacks that permission. The signer must also be allowed
// to define grants for the hosts that each reader selects.
func (c *Control) authorizeGrant(item *entry.DefineItemV1, content, proof []byte) error {
	operator, err := c.signer(proof)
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
	if owner := c.cfg.FSM.Store().ServiceAccountAt(ownerName, state.Present); owner != nil {
		return policy.Of(owner).Check(read)
	}
	return nil // Apply rejects an unknown owner
}
