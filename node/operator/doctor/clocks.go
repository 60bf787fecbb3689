package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
)

// blameClocks decides whose clock is wrong where two differ. That takes a third clock: another
// peer's, or the voters' as the agent knows it.
func (e *examination) blameClocks(peers []*remote) {
	support := func(offset time.Duration) int {
		hosts := map[fleet.NodeID]bool{} // one host can have several addresses
		for _, p := range peers {
			if p.answer != nil && (p.answer.Offset-offset).Abs() <= enrollment.ClockWarning {
				hosts[p.answer.Node] = true
			}
		}
		return len(hosts)
	}

	for _, p := range peers {
		i := slices.IndexFunc(p.found, func(f Finding) bool { return f.Check == "clock" && f.State == Problem })
		if i < 0 || p.answer == nil {
			continue
		}

		f := &p.found[i]
		offset := p.answer.Offset
		name := cmp.Or(e.names[p.answer.Node], p.addr)
		theirs := fmt.Sprintf("the clock of %s is %s this host's", name, fleet.OffsetText(offset))

		here := 1 + support(0) // this host counts too
		there := support(offset)
		switch {
		case there > here:
			f.Text = enrollment.ClockText(offset)
			f.Remedy = "set the clock on this host: " + setClock
		case here > there || e.onFleetTime:
			f.Text = theirs + ", which agrees with the fleet"
			f.Remedy = "set the clock on " + name + ": " + setClock
		default:
			f.Text = fmt.Sprintf("%s: it is %s UTC there and %s UTC here", theirs,
				e.Now().Add(offset).UTC().Format(time.DateTime), e.Now().UTC().Format(time.DateTime))
			f.Remedy = "correct the clock that is wrong: " + setClock
		}
	}
}

const setClock = "chronyc makestep, or timedatectl set-ntp true"
