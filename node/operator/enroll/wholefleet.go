package enroll

// This file removes a whole fleet. The voters go last, and only once every other member is done, so
// that a run that fails or is interrupted leaves a fleet that can still list and manage what remains.
// The membership is not changed on the way.

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/operator"
)

const (
	pendingRemovalVersion = 1
	maxPendingRemoval     = 1 << 20
)

// A pendingRemoval records the members of a fleet whose removal has begun.
//
// A machine without fleet can be a member that an earlier run has finished, or another machine that
// ssh reaches under a member's name. The machine IDs tell those apart. And once the voters are being
// removed, the record is the only list of the members.
type pendingRemoval struct {
	Version     int             `json:"version"`
	Members     []pendingMember `json:"members"`
	VotersBegun bool            `json:"votersBegun,omitempty"`
}

type pendingMember struct {
	Node    fleet.NodeID `json:"node"`
	Name    string       `json:"name"`
	Voter   bool         `json:"voter,omitempty"`
	Machine string       `json:"machine,omitempty"` // empty until a run has found the member
}

func (u *unenrollment) removeWholeFleet(ctx context.Context) (err error) {
	u.pending, err = readPendingRemoval(u.pendingPath())
	if err != nil {
		return err
	}
	if err := u.inspect(ctx, u.remaining()); err != nil {
		return err
	}
	if err := u.loadMembers(ctx); err != nil {
		return err
	}
	if err := u.findMembers(ctx); err != nil {
		return err
	}

	if failed := u.result().In(Failed); len(failed) > 0 && !u.options.Force {
		u.warn("nothing is removed until all hosts pass the checks",
			"fix them; for a member that is gone for good, run: fleet node rm HOST; or add --force to remove the others")
		return nil
	}
	if proceed, err := u.confirm(u.where((*host).hasFleet)); !proceed {
		return err
	}
	if err := u.pending.write(u.pendingPath()); err != nil {
		return err
	}

	others := u.where(func(h *host) bool { return h.hasFleet() && !u.isVoter(h) })
	if err := u.forEach(ctx, "removing fleet from", others, removeFleet); err != nil {
		return err
	}
	if slices.ContainsFunc(others, (*host).failed) && !u.options.Force {
		u.warn("the voters keep running until fleet is removed from all other hosts", "")
		return nil
	}

	u.pending.VotersBegun = true
	if err := u.pending.write(u.pendingPath()); err != nil {
		return err
	}
	voters := u.where(func(h *host) bool { return h.hasFleet() && u.isVoter(h) })
	if err := u.forEach(ctx, "removing the voters:", voters, removeFleet); err != nil {
		return err
	}
	return u.forgetFleet()
}

// loadMembers brings the members in u.pending up to date, if the fleet still responds.
func (u *unenrollment) loadMembers(ctx context.Context) error {
	roles, err := u.listMembers(ctx)
	switch {
	case isUnreachable(err) && u.pending.VotersBegun:
		return nil
	case isUnreachable(err) && u.options.Force && len(u.hosts) > 0:
		u.warn("the fleet does not respond, so only the hosts that you named are removed", "")
		u.membersUnknown = true
		return nil
	case isUnreachable(err):
		return fleet.Errorf(fleet.NoQuorum, "cannot list the members: %w", err).
			WithHint("if only ssh reaches the voters, name one after --all; if the fleet has no quorum, name all of its hosts and add --force")
	case err != nil:
		return err
	case roles.HidesHosts():
		return fleet.Errorf(fleet.Denied, "your roles hide some hosts, so you cannot remove the whole fleet")
	}

	machines := map[fleet.NodeID]string{}
	for _, member := range u.pending.Members {
		machines[member.Node] = member.Machine
	}
	u.pending.Members = operator.Map(u.members, func(n fleet.NodeView) pendingMember {
		return pendingMember{Node: n.InstanceId, Name: n.Name, Voter: n.Role != fleet.RoleNameAgent, Machine: machines[n.InstanceId]}
	})
	return nil
}

// findMembers finds a host for each member: one of the targets, or else the host that ssh reaches under
// the member's name. That host fails if it is not the member.
func (u *unenrollment) findMembers(ctx context.Context) error {
	var added []*host
	for _, member := range u.pending.Members {
		if !slices.ContainsFunc(u.hosts, member.isOn) && u.hostNamed(member.Name) == nil {
			added = append(added, &host{Target: u.options.TargetFor(member.Name)})
			u.hosts = append(u.hosts, added[len(added)-1])
		}
	}
	if len(u.hosts) > MaxHosts {
		u.hosts = u.hosts[:len(u.hosts)-len(added)]
		return operator.Usagef("the fleet's %d hosts exceed the limit of %d for one run", len(u.pending.Members), MaxHosts).
			WithHint("first unenroll parts of it, each named by a node set")
	}
	if err := u.inspect(ctx, added); err != nil {
		return err
	}

	for i, member := range u.pending.Members {
		if found := slices.IndexFunc(u.hosts, member.isOn); found >= 0 {
			u.pending.Members[i].Machine = u.hosts[found].system.machineID
		} else if h := u.hostNamed(member.Name); !h.failed() {
			h.Err = fleet.Errorf(fleet.Conflict, "ssh reaches a machine that is not the member %s", member.Node).
				WithHint("name the member's address after --all; if it was reinstalled, run: fleet node rm %s", member.Node)
		}
	}
	return nil
}

// isOn reports whether a host is the member, or was before an earlier run removed fleet from it.
func (m pendingMember) isOn(h *host) bool {
	switch {
	case h.failed():
		return false
	case h.removal.Node == "":
		return m.Machine != "" && m.Machine == h.system.machineID
	case h.removal.Copy:
		return h.removal.Node == m.Node && h.Name == m.Name // otherwise the original may still run
	}
	return h.removal.Node == m.Node
}

func (u *unenrollment) hostNamed(name string) *host {
	if i := slices.IndexFunc(u.hosts, func(h *host) bool { return h.Name == name }); i >= 0 {
		return u.hosts[i]
	}
	return nil
}

func (u *unenrollment) isVoter(h *host) bool {
	return h.removal.Voter || slices.ContainsFunc(u.pending.Members, func(m pendingMember) bool { return m.Voter && m.isOn(h) })
}

// forgetFleet deletes this machine's files for the fleet, once it is certain that no member remains.
func (u *unenrollment) forgetFleet() error {
	if slices.ContainsFunc(u.hosts, (*host).failed) {
		return nil
	}
	if err := os.Remove(u.pendingPath()); err != nil || u.membersUnknown {
		return err
	}

	if u.options.Context != "" {
		if err := u.options.Credentials.Purge(u.options.Context, u.Credential.Fleet); err != nil {
			return err
		}
	}
	u.fleetRemoved = true
	_ = os.Remove(string(u.options.Credentials)) // succeeds only if the directory is empty
	return nil
}

func (u *unenrollment) pendingPath() string {
	return u.options.Credentials.Path(".unenroll-" + string(u.Credential.Fleet))
}

// readPendingRemoval returns an empty record if there is none.
func readPendingRemoval(path string) (*pendingRemoval, error) {
	pending := new(pendingRemoval)
	content, err := bounded.ReadFile(path, maxPendingRemoval)
	if errors.Is(err, fs.ErrNotExist) {
		return pending, nil
	}
	if err != nil {
		return nil, err
	}

	if err := json.Unmarshal(content, pending); err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "%s: %w", path, err)
	}
	if pending.Version != pendingRemovalVersion {
		return nil, fleet.Errorf(fleet.Corrupt, "%s has the unknown version %d", path, pending.Version)
	}
	return pending, nil
}

func (p *pendingRemoval) write(path string) error {
	p.Version = pendingRemovalVersion
	return writePending(path, p)
}
