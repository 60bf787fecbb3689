package raftfsm

// What a command claims about its patch run.
//
// Restore compares the claim with the signed request, but cannot repeat these checks: the run's
// first command and its hosts may be gone. Package patchrun repeats them whenever it reads a claim.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

var errPatchRunLevel = fleet.Errorf(fleet.Conflict, "PatchRun requires release 0.5.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// checkPatchRun checks the field PatchRun of a request against its sender.
func (s *step) checkPatchRun(req *entry.SendCommandV1, request []byte, sender *fleet.Operator) error {
	switch {
	case s.Features() < entry.PatchRunLevel && entry.NeedsPatchRunLevel(request):
		return errPatchRunLevel
	case req.PatchRun == nil:
		return nil
	case req.PatchRun.Run != "":
		return s.mayContinueRun(req.PatchRun.Run, sender)
	case sender.Limited():
		return newConfinement(s.View, sender, s.stamp).patchRunHosts(req)
	}
	return nil
}

// mayContinueRun accepts only a run of the sender's own, because a command shares the snapshot and
// the canaries of its run. There is one error for all cases, which reveals nothing about the command.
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
	need := req.Permission()
	permitted := c.may.Hosts(need)
	for _, id := range slices.Concat(req.PatchRun.Later, req.PatchRun.Offline) {
		if !permitted(*c.host(id)) {
			return c.checkOnHost(need, id)
		}
	}
	return nil
}
