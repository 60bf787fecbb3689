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
//
// Each host votes for the time that its clock shows. For example, if two peers are both an hour
// ahead, they outvote this host. The result is written into the peers' existing clock findings.
func (e *examination) blameClocks(peers []*remote) {
	for _, p := range peers {
		i := slices.IndexFunc(p.found, func(f Finding) bool { return f.Check == "clock" && f.State == Problem })
		if i < 0 || p.answer == nil {
			continue
		}

		f := &p.found[i]
		offset := p.answer.Offset
		name := cmp.Or(e.names[p.answer.Node], p.addr)
		theirs := fmt.Sprintf("the clock of %s is %s this host's", name, fleet.OffsetText(offset))

		votesHere := 1 + countPeersAtOffset(peers, 0) // this host counts too
		votesThere := countPeersAtOffset(peers, offset)
		switch {
		case votesThere > votesHere:
			f.Text = enrollment.ClockText(offset)
			f.Remedy = "set the clock on this host: " + setClock
		case votesHere > votesThere || e.onFleetTime: // the voters' time breaks a tie
			f.Text = theirs + ", which agrees with the fleet"
			f.Remedy = "set the clock on " + name + ": " + setClock
		default:
			f.Text = fmt.Sprintf("%s: it is %s UTC there and %s UTC here", theirs,
				e.Now().Add(offset).UTC().Format(time.DateTime), e.Now().UTC().Format(time.DateTime))
			f.Remedy = "correct the clock that is wrong: " + setClock
		}
	}
}

// countPeersAtOffset counts the peers whose clocks differ from this host's by about offset.
func countPeersAtOffset(peers []*remote, offset time.Duration) int {
	hosts := map[fleet.NodeID]bool{} // one host can have several addresses
	for _, p := range peers {
		if p.answer != nil && (p.answer.Offset-offset).Abs() <= enrollment.ClockWarning {
			hosts[p.answer.Node] = true
		}
	}
	return len(hosts)
}

const setClock = "chronyc makestep, or timedatectl set-ntp true"
