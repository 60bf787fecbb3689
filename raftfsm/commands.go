package raftfsm

// This file creates commands and renews their tickets. A host runs a command only if it has a ticket
// that the voters have signed, and each round of signing is called a mint. The progress of each host
// is tracked in invocations.go.
//
// A stamp is the time of a log entry, in Unix nanoseconds.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
)

// countedStates is the initial length of Command.Counts. It must not change when a state is
// added, so that voters on different releases produce equal rows. adjustStateCount grows the slice
// when a command reaches a newer state.
const countedStates = 11

// sendCommand stores a new command with its document and signed request, and returns its ID.
func sendCommand(s *step, e *entry.SendCommand, op *fleet.Operator) (string, error) {
	if s.Features() >= derivedIDsLevel && fleet.IsDerivedID(e.ID) {
		return "", reservedID(e.ID)
	}
	req, err := entry.ParseSendCommand(e.Request)
	if err != nil {
		return "", err
	}
	c, err := s.commandOf(e, op, nil)
	if err != nil {
		return "", err
	}
	c.Personal, err = s.grantAccount(c, e.Request, op)
	if err != nil {
		return "", err
	}

	s.PutContent(e.Document)
	s.PutCommand(c)
	s.storeRequest(entry.KindSendCommand, e.ID, &e.Authority)
	s.skipOffline(c, req.OfflineInstanceIds)
	return e.ID, nil
}

// commandOf checks a command that op sends, and returns its row.
func (s *step) commandOf(e *entry.SendCommand, op *fleet.Operator, recorded []fleet.ExecutionUse) (*fleet.Command, error) {
	req, err := entry.ParseSendCommand(e.Request)
	if err != nil {
		return nil, err
	}

	// If roles limit the operator, resolving the targets is also the permission check. It must then
	// come first, because the errors below reveal names and values. Other operators resolve them last.
	var targets []fleet.NodeID
	if op.Limited() {
		targets, err = newConfinement(s.View, op, s.stamp).commandTargets(req)
		if err != nil {
			return nil, err
		}
	}

	if err := s.checkUses(req, recorded); err != nil {
		return nil, err
	}
	if err := s.checkNotify(req, e.Request); err != nil {
		return nil, err
	}
	if err := s.checkSSMFields(e.Request); err != nil {
		return nil, err
	}
	if err := s.checkPatchRun(req, e.Request, op); err != nil {
		return nil, err
	}
	if s.Features() < entry.Level8 && entry.NamesOnOffline(e.Request) {
		return nil, errOnOfflineLevel
	}
	if s.Features() < entry.Level9 && entry.NamesOfflineHosts(e.Request) {
		return nil, errOfflineHostsLevel
	}

	if !op.Limited() {
		targets, err = s.Resolve(req.InstanceIds, req.Targets)
		if err != nil {
			return nil, err
		}
	}

	if s.Command(fleet.CommandID(e.ID)) != nil {
		return nil, fleet.Errorf(fleet.Conflict, "command %s already exists", e.ID)
	}
	c, err := newCommand(e, req, op.Name, s.stamp, targets)
	if err != nil {
		return nil, err
	}
	c.Index = s.index
	return c, nil
}

// newCommand builds the command row from an entry, its parsed request and the resolved targets.
func newCommand(e *entry.SendCommand, req *entry.SendCommandV1, op fleet.OperatorName, stamp int64,
	targets []fleet.NodeID) (*fleet.Command, error) {
	digest := fleet.Sum(e.Document)
	if digest != req.Digest() {
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidDocument",
			"the content of document %s has the SHA-256 %s, the request asks for %s", req.DocumentName, digest, req.DocumentHash)
	}
	exactVersion := req.DocumentVersion != "" && req.DocumentVersion[0] != '$' // not $DEFAULT or $LATEST
	if exactVersion && req.DocumentVersion != e.Version {
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentVersion",
			"this is version %s of document %s, the request asks for %s", e.Version, req.DocumentName, req.DocumentVersion)
	}

	if req.Parameters == nil {
		req.Parameters = map[string][]string{}
	}
	parameters := wire.MustMarshal(wire.StringMap(req.Parameters))
	c := &fleet.Command{
		ID:               fleet.CommandID(e.ID),
		Attempt:          1,
		Operator:         op,
		Request:          fleet.Sum(e.Request),
		DocumentName:     req.DocumentName,
		DocumentVersion:  e.Version,
		Document:         digest,
		Parameters:       parameters,
		ParametersDigest: fleet.Sum(parameters),
		RunAs:            req.RunAs,
		Comment:          req.Comment,
		Selectors:        req.Targets,
		Targets:          targets,
		Notify:           req.Notify,
		ServiceRole:      req.ServiceRoleArn,
		Destinations:     req.Destinations,
		Created:          stamp,
		DeliverySeconds:  uint32(req.TimeoutSeconds),
		ExecutionSeconds: e.ExecutionSeconds,
		MaxConcurrency:   req.MaxConcurrency,
		MaxErrors:        req.MaxErrors,
		OnOffline:        req.OnOffline,
		PatchRun:         req.PatchRun,
		Mint:             fleet.Mint{N: 1, NotBefore: stamp},
		Counts:           make([]uint32, countedStates),
	}

	// NotAfter is the last time at which a host may start, and Expires that by which all must finish.
	c.NotAfter = stamp + int64(c.DeliverySeconds)*int64(time.Second)
	if c.Staged() {
		c.NotAfter = lastStartDeadline(c)
	}
	c.Expires = c.NotAfter + int64(c.ExecutionSeconds)*int64(time.Second) + int64(entry.ExpiryGrace)

	c.Counts[fleet.Pending] = uint32(len(targets))
	if len(targets) == 0 {
		c.Ended = stamp // NoInstancesInTag: with no targets, the command finishes immediately
	}
	return c, nil
}

func answerCommand(s *step, id string) any { return s.Command(fleet.CommandID(id)) }

// command returns the command that an entry refers to, and checks its attempt number.
func (s *step) command(id fleet.CommandID, attempt uint32) (*fleet.Command, error) {
	c, err := s.FindCommand(id)
	if err != nil {
		return nil, err
	}
	if c.Attempt != attempt {
		return nil, fleet.Errorf(fleet.Conflict, "command %s is in attempt %d, not %d", id, c.Attempt, attempt)
	}
	return c, nil
}

// applyMint advances a command's mint, which authorizes voters to sign new tickets for targets that
// have not been reached.
func applyMint(s *step, e *entry.Mint) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}

	switch {
	case !c.Open():
		return nil, fleet.Errorf(fleet.Conflict, "command %s has finished", c.ID)
	case c.Cancelled():
		return nil, fleet.Errorf(fleet.Conflict, "command %s is cancelled", c.ID)
	case e.N != c.Mint.N+1:
		return nil, fleet.Errorf(fleet.Conflict, "signing round %d of command %s cannot follow round %d", e.N, c.ID, c.Mint.N)
	case s.stamp >= c.Expires:
		return nil, fleet.Errorf(fleet.Expired, "command %s expired at %s", c.ID, formatTime(c.Expires))
	case e.NotBefore < c.Created || e.NotBefore > s.stamp+int64(entry.Skew):
		return nil, fleet.Errorf(fleet.Invalid,
			"signing round %d of command %s starts at %s, which is before the command or in the future",
			e.N, c.ID, formatTime(e.NotBefore))
	}

	changed := *c
	if e.Extend {
		deadline, ok := ExtendedDeadline(s.View, c, s.stamp)
		if !ok {
			return nil, fleet.Errorf(fleet.Conflict, "the delivery deadline of command %s cannot be extended", c.ID)
		}
		extendDelivery(&changed, deadline)
	}
	changed.Mint = fleet.Mint{N: e.N, NotBefore: e.NotBefore}
	changed.Index = s.index
	s.PutCommand(&changed)
	return &changed, nil
}
