package enroll

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/targets"
	"fleet/node/protocol/bootstrap"
	"fleet/node/ssm"
)

// createFleet starts the fleet on its first voter, and connects to it. It skips the steps that an
// interrupted run has finished.
func (e *enrollment) createFleet(ctx context.Context) error {
	voter := e.creation.firstVoter
	if voter.failed() {
		return fmt.Errorf("cannot create the fleet on %s: %w", voter.Name, voter.Err)
	}
	voter.isFirstVoter = true
	e.Observer.Note(fmt.Sprintf("creating fleet %s on %s", e.New.Name, voter.Name))

	if !voter.enrolled() {
		if err := e.enrollFirstVoter(ctx, voter); err != nil {
			return fmt.Errorf("create the fleet on %s: %w", voter.Name, err)
		}
	}
	if voter.isStopped() {
		if err := startAgent(ctx, voter); err != nil {
			return fmt.Errorf("start the agent on %s: %w", voter.Name, err)
		}
	}

	if err := e.connect(ctx, []*host{voter}); err != nil {
		return err
	}
	if err := e.labelFirstVoter(ctx, voter); err != nil {
		return fmt.Errorf("label %s: %w", voter.Name, err)
	}
	if err := e.New.Credentials.Use(e.New.Name); err != nil {
		return err
	}

	e.Observer.Note(fmt.Sprintf("the root key is in %s; it grants full control, so store it offline afterwards", e.New.RootKeyPath))
	e.Observer.Note(fmt.Sprintf("your credential is in %s, which is now the current context", e.CredentialPath))
	e.creation.finished = true
	return os.Remove(e.New.pendingPath())
}

// enrollFirstVoter certifies the host's keys. The root key and the credential are saved before the
// host gets its charter, so that an interruption cannot leave a fleet without an administrator.
func (e *enrollment) enrollFirstVoter(ctx context.Context, voter *host) error {
	var keys bootstrap.HostKeys
	if err := voter.call(ctx, bootstrap.StepKeys, nil, &keys); err != nil {
		return err
	}
	if e.creation.rootFile == nil {
		if err := e.creation.createRootKey(keys.Node(), e.Now()); err != nil {
			return err
		}
	}
	if err := e.saveCredential(voter.facts.Address); err != nil {
		return err
	}

	newFleet := bootstrap.NewFleet{
		Name:            e.New.Name,
		RootCertificate: e.creation.rootFile.Certificate,
		HostName:        voter.nodeName,
		HostAddress:     voter.facts.Address,
		HostKeys:        keys,
		Operator:        e.Credential.Operator,
		OperatorKey:     e.Credential.Key.Public(),
	}

	// The genesis starts the fleet's time, which never goes back. It must not be ahead of the
	// voter's clock, so use the time that the voter reported during the checks.
	charter, err := newFleet.Sign(e.creation.root, voter.system.clock)
	if err != nil {
		return err
	}

	voter.facts.Running = false // an agent that a former fleet left running must be restarted
	return voter.call(ctx, bootstrap.StepCreate, charter, nil)
}

// createRootKey writes a new root key, which can create a fleet only on the given node.
func (c *creation) createRootKey(node fleet.NodeID, now time.Time) (err error) {
	c.root, err = identity.GenerateKey()
	if err != nil {
		return err
	}
	certificate, err := identity.NewRootCertificate(c.root, c.Name, now)
	if err != nil {
		return err
	}

	pending := pendingFleet{Fleet: fleet.IDOf(c.root.Public()), Node: node, Host: c.firstVoter.Name}
	if err := pending.write(c.pendingPath()); err != nil {
		return err
	}
	if err := identity.CreateRootKeyFile(c.RootKeyPath, c.Name, c.root, certificate, c.passphrase, now); err != nil {
		return err
	}

	c.rootFile, err = identity.ReadRootKeyFile(c.RootKeyPath)
	return err
}

// saveCredential writes the first operator's credential. It keeps the key of an earlier run.
func (e *enrollment) saveCredential(voterAddress string) error {
	if e.Credential.Fleet == "" {
		key, err := identity.GenerateKey()
		if err != nil {
			return err
		}
		e.Credential = identity.Credential{
			Fleet:      e.creation.rootFile.Fleet,
			Name:       e.New.Name,
			Operator:   e.New.Operator,
			Key:        key,
			TrustFloor: identity.FirstTrustFloor,
		}
	}

	e.Credential.Addresses = []string{voterAddress}
	return identity.SaveCredential(e.CredentialPath, e.Credential)
}

// labelFirstVoter sets the labels that other hosts get from their activations.
func (e *enrollment) labelFirstVoter(ctx context.Context, voter *host) error {
	var tags []ssm.Tag
	for _, key := range slices.Sorted(maps.Keys(voter.Labels)) {
		tags = append(tags, ssm.Tag{Key: key, Value: voter.Labels[key]})
	}
	_, err := targets.ChangeLabels(ctx, e.api, fleet.NodeView{InstanceId: voter.facts.Node}, tags, nil)
	return err
}
