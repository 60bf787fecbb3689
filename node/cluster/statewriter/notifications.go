package statewriter

// A notification sends the fleet's events to a sink, such as a webhook or an S3 bucket. It acts with
// the permissions of its owner, which can change after it is stored. This file checks those
// permissions, for both new and stored notifications, and finds the secrets that the sink needs.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/node/system/outbound"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// checkNotification rejects a notification that could not send now, before it is stored.
func (w *Writer) checkNotification(item *entry.DefineItemV1, content, proof []byte) error {
	store := w.cfg.FSM.Store().Snapshot()
	owner, err := w.ownerOf(store.View, policy.DefineNotification, item, proof)
	if err != nil {
		return err
	}
	_, err = permit(store.View, content, owner)
	return withField(err)
}

// PermittedNotification is a notification whose owner has all the required permissions.
type PermittedNotification struct {
	*fleet.Notification
	Owner   *fleet.Operator
	Secrets map[string]Secret // by the text of their reference
}

// Secret is an encrypted parameter.
type Secret struct {
	Name    string
	Version *fleet.DefinitionVersion
}

// PermitNotification returns a stored notification, or the reason why it cannot send.
func PermitNotification(v state.View, version *fleet.DefinitionVersion, stamp int64) (*PermittedNotification, error) {
	owner, err := v.ActiveOwner(version, stamp)
	if err != nil {
		return nil, err
	}
	return permit(v, v.DefinedContent(version.Content), owner)
}

// permit requires the owner to be able to read each secret, because the owner chooses the
// server that receives it.
func permit(v state.View, content []byte, owner *fleet.Operator) (*PermittedNotification, error) {
	n, err := notification.Parse(content)
	if err != nil {
		return nil, err
	}

	may := policy.Of(owner)
	if n.S3 != nil && n.S3.Recordings && !may.Unlimited(policy.ReplaySession) {
		return nil, policy.Denied("its owner %s needs %s on all hosts to upload recordings", owner.Name, policy.ReplaySession)
	}
	if n.S3 != nil && n.S3.Output && !may.Has(policy.SendCommand) && !may.Has(policy.ReplaySession) {
		return nil, policy.Denied("its owner %s needs %s or %s to upload output", owner.Name, policy.SendCommand, policy.ReplaySession).
			WithHint("choose an owner with the role auditor")
	}
	eventPermissions := []string{policy.ReadFleet, policy.ReadHosts, policy.ReadCommands, policy.ReadParameters}
	if !slices.ContainsFunc(eventPermissions, may.Has) {
		return nil, policy.Denied("its owner %s may not read anything that has events", owner.Name)
	}

	if err := CheckReach(n, owner); err != nil {
		return nil, err
	}

	p := &PermittedNotification{Notification: n, Owner: owner, Secrets: map[string]Secret{}}
	for _, field := range notification.SecretFields(n) {
		// For "{{ssm-secure:token:3}}", the name is "token", and the selector chooses version 3.
		name, selector := fleet.CutSelector(notification.SecretName(*field))
		if name == "" {
			continue // the field has a plain value
		}
		readableName, ok := readableSpelling(v, may, name)
		if !ok {
			return nil, policy.Denied("its owner %s may not read the secret %s: that requires GetSecrets", owner.Name, name)
		}

		secret, err := secretVersion(v, readableName, selector)
		if err != nil {
			return nil, err
		}
		p.Secrets[*field] = *secret
	}
	return p, nil
}

// IsConfined reports whether an owner's notifications are barred from a voter's own and link-local
// addresses, where services may trust any local client. The owner is nil if they were removed.
func IsConfined(owner *fleet.Operator) bool {
	if owner == nil {
		return true
	}
	may := policy.Of(owner)
	return !may.Unlimited(policy.SendCommand) && !may.Unlimited(policy.DefineNotification)
}

// CheckReach rejects a server or proxy that no voter would connect to for an owner, who can be nil.
// Other addresses are checked when they are dialed.
func CheckReach(n *fleet.Notification, owner *fleet.Operator) error {
	if !IsConfined(owner) {
		return nil
	}

	for field, host := range notification.Hosts(n) {
		if outbound.AlwaysLocal(host) {
			denial := fleet.Errorf(fleet.Denied, "its owner may not send to a voter's own or link-local address: that requires %s without limits",
				policy.DefineNotification)
			return window.InField(field, denial.WithHint("use a server on another host, or give the owner that permission"))
		}
	}
	return nil
}

// StoppedNotification returns a stored notification without checking its owner, for a last message.
// permitted is a time at which the owner could read its secrets. A secret with a newer value is an
// error, because the owner chose the server that would receive it.
func StoppedNotification(v state.View, version *fleet.DefinitionVersion, permitted int64) (*PermittedNotification, error) {
	n, err := notification.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return nil, err
	}

	p := &PermittedNotification{Notification: n, Secrets: map[string]Secret{}}
	for _, reference := range notification.Secrets(n) {
		name, selector := fleet.CutSelector(reference)
		secret, err := secretVersion(v, storedSpelling(v, name), selector)
		if err != nil {
			return nil, err
		}
		if secret.Version.Stamp > permitted {
			return nil, policy.Denied("the secret %s has changed since the owner was last known to be able to read it", name)
		}
		p.Secrets[notification.Reference(reference)] = *secret
	}
	return p, nil
}

// readableSpelling returns the name under which may permits reading a secret, or false if there is
// none. "token" and "/token" refer to the same parameter, and the stored spelling is tried first.
func readableSpelling(v state.View, may *policy.Permissions, name string) (string, bool) {
	for _, spelling := range []string{storedSpelling(v, name), name} {
		if may.Allows(policy.Request{Operation: ops.GetSecrets.Name, Name: spelling}) {
			return spelling, true
		}
	}
	return "", false
}
