package enrollment

// This file serves the requests (hellos) that ask for a certificate. A new host joins with an
// activation, which is the token that permits enrollment. An enrolled host rejoins to replace its
// certificate. Only voters issue certificates, so other hosts redirect the client to them.

import (
	"context"
	"maps"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// codeActivation is SSM's error code for a rejected activation. It is final even if the kind
// looks transient, as Throttled does for a used-up activation.
const codeActivation = "InvalidActivation"

// handle serves a join or rejoin request. The response always lists the quorum members, so one
// without a certificate acts as a redirect.
func (s *Server) handle(ctx context.Context, h *hello) (*answer, error) {
	if h.Version != 1 {
		return nil, fleet.Errorf(fleet.Invalid, "unsupported join protocol version %d; this host supports version 1", h.Version).
			WithHint("join with the same fleet release as the voters")
	}

	a := &answer{}
	for _, p := range s.cfg.Peers() {
		a.Peers = append(a.Peers, wirePeer(p))
	}

	var err error
	switch {
	case len(h.Request) > 0:
		err = s.join(ctx, a, h)
	case len(h.Rejoin) > 0:
		err = s.rejoin(ctx, a, h)
	}
	if err != nil {
		return nil, err
	}
	return a, nil
}

// join enrolls a host, and adds its certificate to the response.
func (s *Server) join(ctx context.Context, a *answer, h *hello) error {
	if s.cfg.Enrol == nil {
		return nil // not a quorum member, so only redirect
	}

	// Do not enroll a host without being able to issue its certificate, which would waste a use of
	// the activation.
	issuing, err := s.cfg.Issuing()
	if fleet.KindOf(err) == fleet.Unavailable {
		return nil // this host is not a voter yet, so redirect to the voters
	}
	if err != nil {
		return err
	}
	if h.RootPin != issuing.RootPin {
		return fleet.CodeErrorf(fleet.Expired, codeActivation, "the join token is not for the fleet's current root key").
			WithHint("create a new one: fleet activation create")
	}

	if err := checkJoinPayload(h.Request); err != nil {
		return err
	}

	began := s.cfg.FleetTime()
	node, err := s.cfg.Enrol(ctx, h.Request)
	if err != nil {
		return err
	}

	a.Origin = journalOrigin(node, began)
	if err := s.certify(a, h, node); err != nil {
		return err
	}

	a.Replaces = string(node.Replaces)
	if s.cfg.Twins != nil { // twins are other hosts with the same name
		for _, id := range s.cfg.Twins(node) {
			if len(a.Twins) < maxTwins {
				a.Twins = append(a.Twins, string(id))
			}
		}
	}
	s.cfg.Logger.Info("node enrolled", "enrolled", node.ID, "addr", node.Address)
	return nil
}

// checkJoinPayload validates the address and the name that a joining host asks for.
func checkJoinPayload(request []byte) error {
	payload, _, err := identity.ParseJoinRequest(request)
	if err != nil {
		return err
	}
	if err := checkAdvertise(payload.Address); err != nil {
		return err
	}
	return refuseForeignID(payload.Name, fleet.NodeIDOf(payload.Key))
}

// journalOrigin returns the time from which a joining host's journal is complete. A host records its
// commands there, so that it runs none twice. A host that was enrolled before the request began has
// lost its data, so commands sent to it until then may already have run.
func journalOrigin(node *fleet.Node, began time.Time) int64 {
	enrolledEarlier := node.Enrolled < began.Add(-maxSkew).UnixNano()
	if enrolledEarlier {
		return began.UnixNano()
	}
	return node.Enrolled
}

// rejoin issues a new certificate to an enrolled host.
func (s *Server) rejoin(ctx context.Context, a *answer, h *hello) error {
	if s.cfg.Rejoin == nil {
		return nil // not a quorum member, so only redirect
	}
	node, err := s.cfg.Rejoin(ctx, h.Rejoin)
	if fleet.KindOf(err) == fleet.Unavailable {
		return nil // redirect to the other quorum members
	}
	if err != nil {
		return err
	}

	if err := s.certify(a, h, node); err != nil {
		return err
	}
	a.MissingLabels = s.missingLabels(node, h.Activation)
	s.cfg.Logger.Info("node rejoined", "enrolled", node.ID, "addr", node.Address)
	return nil
}

// missingLabels returns the labels of an activation that an enrolled host does not have. The
// activation that enrolled it has none missing: an operator has changed any that differ.
func (s *Server) missingLabels(node *fleet.Node, id fleet.ActivationID) map[string]string {
	if id == "" || id == node.Activation || s.cfg.Activation == nil {
		return nil
	}
	activation := s.cfg.Activation(id)
	if activation == nil {
		return nil
	}

	missing := maps.Clone(activation.Labels)
	maps.DeleteFunc(missing, func(key, value string) bool {
		current, has := node.Labels[key]
		return has && current == value
	})
	return missing
}

// certify adds the host's certificate, node record and fleet data to a response.
func (s *Server) certify(a *answer, h *hello, node *fleet.Node) error {
	issuing, err := s.cfg.Issuing()
	if err != nil {
		return err
	}
	a.Certificate, a.NodeRecord, err = issuing.Certify(node, s.cfg.Now())
	if err != nil {
		return err
	}

	a.FleetName = issuing.FleetName
	a.NodeName = node.Name
	a.Issuer = issuing.Issuer
	a.Root = issuing.Root
	a.GossipKeys = issuing.GossipKeys

	// A host on release 0.3.0 may have to rejoin before it can be upgraded. It sends no level, and
	// cannot verify a trust.json that a replacement root key signed.
	a.Trust = issuing.Trust
	if issuing.RootPin != "" && h.Level == 0 {
		a.Trust = issuing.LegacyTrust
	}
	return nil
}
