package enroll

import (
	"context"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/access"
)

const (
	tokenLifetime = 10 * time.Minute
	revokeTimeout = 2 * time.Minute

	activationDescription = "temporary, for fleet enroll"
)

// joinAll makes every remaining host a member with a running agent.
func (e *enrollment) joinAll(ctx context.Context) error {
	joinErr := e.forEach(ctx, "joining", e.where((*host).needsJoin), e.join)

	// This also runs after an interruption.
	if err := e.revokeTokens(context.WithoutCancel(ctx)); err != nil {
		message := fmt.Sprintf("cannot revoke the join tokens, which expire within %s: %v", tokenLifetime, err)
		e.warn(message, "list them with fleet activation ls")
	}
	if joinErr != nil {
		return joinErr
	}

	return e.forEach(ctx, "starting the agent on", e.where((*host).isStopped), startAgent)
}

func (h *host) needsJoin() bool { return !h.wasMember && !h.isFirstVoter }
func (h *host) isStopped() bool { return !h.facts.Running }

// join gives the host a token of its own, so that it cannot get another host's labels.
func (e *enrollment) join(ctx context.Context, h *host) error {
	activation, err := access.CreateActivation(ctx, e.api, access.ActivationOptions{
		Limit:       1,
		Lifetime:    tokenLifetime,
		Name:        h.nodeName,
		Labels:      h.Labels,
		Description: activationDescription,
	})
	if err != nil {
		return err
	}

	if _, err := h.runFleet(ctx, "join --token-file - >/dev/null", activation.Token.Encode()); err != nil {
		return err
	}
	return h.readFacts(ctx)
}

// revokeTokens deletes the activations that this operator's runs created for these hosts. It looks
// them up, so that it also finds those of a run that was killed, or whose response was lost.
func (e *enrollment) revokeTokens(ctx context.Context) error {
	ctx, cancel := withTimeout(ctx, revokeTimeout)
	defer cancel()

	inThisRun := map[string]bool{}
	for _, h := range e.hosts {
		inThisRun[h.nodeName] = true
	}
	activations, err := access.Activations(ctx, e.api)
	if err != nil {
		return err
	}

	for _, activation := range activations {
		ours := activation.Description == activationDescription && activation.Operator == string(e.api.Operator())
		if !ours || !inThisRun[activation.DefaultInstanceName] {
			continue
		}
		err := access.RevokeActivation(ctx, e.api, activation.ActivationId)
		usedUp := activation.RegistrationsCount >= activation.RegistrationLimit
		if usedUp && fleet.KindOf(err) == fleet.Denied {
			continue // no other host can join with it
		}
		if err != nil && fleet.KindOf(err) != fleet.NotFound {
			return err
		}
	}
	return nil
}
