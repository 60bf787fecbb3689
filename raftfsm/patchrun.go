package raftfsm

// A client can install patches with several commands, such as one for the canaries and one for the
// other hosts. Together they are a patch run, and their field PatchRun links them. In the first
// command, it lists the run's other hosts. In each later one, PatchRun.Run is the ID of the first.
// The sender chooses these values, so this file checks them when the command is applied.
//
// Restoring a snapshot compares the field with the signed request, but cannot repeat these checks:
// the first command and its hosts may be gone. Package patchrun repeats them when it reads the field.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

var errPatchRunLevel = fleet.Errorf(fleet.Conflict, "PatchRun requires release 0.5.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// checkPatchRun checks that the sender may use req.PatchRun. request is req's original JSON.
func (s *step) checkPatchRun(req *entry.SendCommandV1, request []byte, sender *fleet.Operator) error {
	switch {
	case s.Features() < entry.Level7 && entry.NamesPatchRun(request):
		return errPatchRunLevel
	case req.PatchRun == nil:
		return nil
	case req.PatchRun.Run != "":
		return s.mayContinueRun(req.PatchRun.Run, sender)
	case sender.Limited(): // a first command, from a sender who may lack access to some hosts
		return newConfinement(s.View, sender, s.stamp).patchRunHosts(req)
	}
	return nil
}

// mayContinueRun fails unless the sender also sent the run's first command, because a later command
// shares its package snapshot and its canaries. All failures have the same error, so that the
// sender learns nothing about another operator's command.
func (s *step) mayContinueRun(run fleet.CommandID, sender *fleet.Operator) error {
	first := s.Command(run)
	startsRun := first != nil && first.PatchRun != nil && first.PatchRun.Run == ""
	if !startsRun || first.Operator != sender.Name {
		return policy.Denied("command %s does not start a patch run of operator %q", run, sender.Name)
	}
	return nil
}

// patchRunHosts requires permission to send the command to the run's other hosts too. Their patch
// status becomes unknown if the run does not reach them.
func (c *confinement) patchRunHosts(req *entry.SendCommandV1) error {
	need := req.PermissionAt(c.Features())
	permitted := c.may.Hosts(need)
	for _, id := range slices.Concat(req.PatchRun.Later, req.PatchRun.Offline) {
		if !permitted(*c.host(id)) {
			return c.checkOnHost(need, id) // repeats the check to get the reason for the denial
		}
	}
	return nil
}
