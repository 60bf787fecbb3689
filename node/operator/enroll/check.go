package enroll

import (
	"context"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/entry"
)

// check finds the hosts that cannot join. It changes nothing but temporary files.
func (e *enrollment) check(ctx context.Context) error {
	if err := e.forEach(ctx, "checking", e.remaining(), e.checkHost); err != nil {
		return err
	}
	if len(e.remaining()) == 0 {
		return nil
	}

	var members []fleet.NodeView
	if e.fleetExists() {
		err := e.connect(ctx, e.remaining())
		if err != nil {
			return err
		}
		members, err = targets.Describe(ctx, e.api, fleet.DescribeNodesRequest{Brief: true})
		if err != nil {
			return err
		}
	}
	e.checkIdentities(members)

	if e.fleetExists() {
		if err := e.checkPermissions(ctx, members); err != nil {
			return err
		}
	}
	var stillClosed []*host
	if e.OpenFirewall {
		stillClosed = e.where((*host).hasFirewall)
	}
	if err := e.checkRoutes(ctx, stillClosed); err != nil {
		return err
	}
	for _, h := range e.remaining() {
		h.labels = h.planLabels(h.member.Labels)
		h.noteOtherName()
		h.checked = true
	}
	e.reportWarnings()

	if !e.fleetExists() {
		return e.creation.chooseFirstVoter()
	}
	return nil
}

// checkHost makes the checks that involve only one host.
func (e *enrollment) checkHost(ctx context.Context, h *host) error {
	if len(h.Labels) > entry.MaxLabels {
		return fleet.Errorf(fleet.Invalid, "%d labels exceed the limit of %d", len(h.Labels), entry.MaxLabels)
	}
	if err := h.logIn(ctx); err != nil {
		return err
	}
	sent := e.Now()
	if err := h.survey(ctx); err != nil {
		return err
	}
	if err := checkClock(h.system.clock, sent, e.Now()); err != nil {
		return err
	}
	if err := h.loadRecord(ctx); err != nil {
		return err
	}
	if err := h.provideBinary(ctx, e.Binaries); err != nil {
		return err
	}
	if err := h.readFacts(ctx); err != nil {
		return err
	}

	if h.enrolled() && h.facts.Fleet != e.Credential.Fleet {
		return otherFleetError(h.facts.FleetName, h.facts.Fleet)
	}
	if !e.fleetExists() && slices.Contains(e.creation.voters, h) {
		if err := h.chooseAddress(ctx, e.New.AdvertiseSSH); err != nil {
			return err
		}
	}
	h.nodeName = h.defaultNodeName()
	return fleet.CheckNodeName(h.nodeName)
}

func otherFleetError(name string, id fleet.ID) error {
	return fleet.Errorf(fleet.Conflict, "it belongs to another fleet: %s (%s)", name, id).
		WithHint("if that fleet is yours and you have lost its credential, run: fleet login HOST --root-key FILE; " +
			"to move the host, first run on it: fleet leave")
}

// checkIdentities recognizes the fleet's members, and rejects hosts that could be mistaken for
// a member or for each other.
func (e *enrollment) checkIdentities(members []fleet.NodeView) {
	for _, h := range e.remaining() {
		h.Err = h.findAmong(members)
	}

	hosts := e.remaining()
	for _, h := range hosts {
		h.Err = h.checkUnique(hosts)
	}
}

// findAmong records whether the host is one of the members. If not, its name must be free.
func (h *host) findAmong(members []fleet.NodeView) error {
	for _, member := range members {
		if member.InstanceId != h.facts.Node {
			continue
		}
		// After an interrupted join, the fleet can list a host that is not enrolled yet.
		h.wasMember = h.enrolled()
		h.nodeName = member.Name
		if h.wasMember {
			h.member = member
		}
		return nil
	}

	if slices.Contains(targets.Names(members), h.nodeName) {
		return fleet.Errorf(fleet.Conflict, "the fleet has another host named %s", h.nodeName).
			WithHint("if this host was reinstalled and fleet node ls shows the other as offline, first run: fleet node rm %s", h.nodeName)
	}
	return nil
}

// checkUnique compares the host with the others of the run.
func (h *host) checkUnique(hosts []*host) error {
	for _, other := range hosts {
		if other == h {
			continue
		}
		sameKey := h.facts.Node != "" && h.facts.Node == other.facts.Node
		sameMachine := h.system.machineID != "" && h.system.machineID == other.system.machineID

		switch {
		case sameKey:
			return fleet.Errorf(fleet.Conflict, "it has the same fleet identity as %s", other.Name).
				WithHint("list each host once; on a clone, run: fleet uninstall --purge")
		case h.wasMember:
			continue // it is the new host that must change
		case sameMachine:
			return fleet.Errorf(fleet.Conflict, "it has the same machine ID as %s", other.Name).
				WithHint("list each host once; on a clone, delete /etc/machine-id and /var/lib/dbus/machine-id, " +
					"and run systemd-machine-id-setup")
		case h.nodeName == other.nodeName:
			return fleet.Errorf(fleet.Conflict, "both it and %s would be named %s", other.Name, h.nodeName).
				WithHint("give each host its own host name")
		}
	}
	return nil
}

func (h *host) warn(message, remedy string) {
	h.facts.Warnings = append(h.facts.Warnings, fleet.Warning{Message: message, Remedy: remedy})
}

// reportWarnings reports each kind of warning once, with its hosts. Warnings are of one kind if
// they have the same remedy. Their messages can differ in details, such as the time.
func (e *enrollment) reportWarnings() {
	hosts := map[string][]*host{}
	messages := map[string]string{}
	for _, h := range e.remaining() {
		for _, warning := range h.facts.Warnings {
			hosts[warning.Remedy] = append(hosts[warning.Remedy], h)
			messages[warning.Remedy] = warning.Message
		}
	}

	for _, remedy := range slices.Sorted(maps.Keys(hosts)) {
		e.warn(foldNames(hosts[remedy])+": "+messages[remedy], remedy)
	}
}

func (e *enrollment) warn(message, remedy string) {
	e.Observer.Warn([]fleet.Warning{{Message: message, Remedy: remedy}})
}

func foldNames(hosts []*host) string {
	return nodeset.Fold(operator.Map(hosts, func(h *host) string { return h.Name }))
}
