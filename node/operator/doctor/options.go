package doctor

// This file gathers what the checks need to know about this host. The data directory and the agent may
// both be missing or inaccessible, so what cannot be read is left unset.

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/node/system/config"
	"fleet/node/transport"
)

// Options configures the checks.
type Options struct {
	Config    *config.Config
	Addresses []string // "host:port" of other hosts
	Name      string   // the name this host would enroll with; "" if the hostname is not a valid node name

	// Running is set if the local agent responded on its socket, in which case the agent owns the
	// port. Containment is the agent's description of how it contains command processes.
	Running     bool
	Containment string

	// Fleet is the fleet that the remote hosts must belong to. If empty, any fleet is accepted.
	Fleet fleet.ID

	// Gone is the reason this host no longer belongs to its fleet, or empty if it still does.
	Gone string

	Getenv func(string) string
	Now    func() time.Time
	Dial   transport.DialFunc // nil selects the default dialer

	// Binaries are warnings about the installed binaries.
	Binaries []fleet.Warning

	denied      bool // this user cannot access the agent or the data directory
	identity    []fleet.Warning
	names       map[fleet.NodeID]string
	onFleetTime bool // this host's clock agrees with the voters'

	repairs      []enrollment.Damage // what RepairFiles found
	refusedStore *fleet.Warning      // why the running agent does not vote, or nil
}

// ReadHost completes the options from the data directory and the running agent.
// Without addresses, it takes those of the last known voters.
func (o *Options) ReadHost(ctx context.Context) {
	o.readDataDir()
	o.readAgent(ctx)
}

func (o *Options) readDataDir() {
	dir, info, err := enrollment.OpenDir(o.Config.DataDir)
	switch {
	case enrollment.IsCopy(err):
		o.identity = []fleet.Warning{warning.IdleClone.With(err, strings.ReplaceAll(fleet.HintOf(err), "\n", "; "))}
	case errors.Is(err, os.ErrPermission):
		o.denied = true
	case err == nil:
		o.Fleet = info.Fleet
		o.Name = info.NodeName
		if gone, err := dir.Gone(); err == nil && gone != nil {
			o.Gone = gone.Message
		}
		if peers, err := dir.Peers(); err == nil && len(o.Addresses) == 0 {
			o.Addresses = latestAddresses(peers, info.Node)
		}
	}
}

func (o *Options) readAgent(ctx context.Context) {
	agent := client.OpenLocal(o.Config.Socket)
	s, err := agent.Status(ctx)
	if err != nil {
		o.denied = o.denied || fleet.KindOf(err) == fleet.Denied
		return
	}

	o.Running = true
	o.Containment = s.Containment
	o.identity = IdentityWarnings(s)
	for _, w := range s.Warnings {
		if w.Code == fleet.WarnQuorumStore {
			o.refusedStore = &w
		}
	}

	o.onFleetTime = false
	if s.FleetTime > 0 && o.Now != nil {
		offset := time.Unix(0, s.FleetTime.Nanos()).Sub(o.Now())
		o.onFleetTime = offset.Abs() <= enrollment.ClockWarning
	}

	if list, err := agent.Nodes(ctx); err == nil {
		o.names = map[fleet.NodeID]string{}
		for _, n := range list.Nodes {
			o.names[n.InstanceId] = n.Name
		}
	}
}

// IdentityWarnings returns an agent's warnings that it may be a clone.
func IdentityWarnings(s *fleet.LocalStatus) []fleet.Warning {
	return slices.DeleteFunc(slices.Clone(s.Warnings), func(w fleet.Warning) bool {
		return w.Code != fleet.WarnCloned && w.Code != fleet.WarnMachineChanged
	})
}

// latestAddresses returns the first saved address of each other host. The later ones are
// fallbacks, such as its address before a move.
func latestAddresses(peers []enrollment.Peer, self fleet.NodeID) (addresses []string) {
	seen := map[fleet.NodeID]bool{self: true}
	for _, p := range peers {
		firstOfHost := p.Node == "" || !seen[p.Node]
		if firstOfHost && !slices.Contains(addresses, p.Address) {
			addresses = append(addresses, p.Address)
		}
		seen[p.Node] = true
	}
	return addresses
}
