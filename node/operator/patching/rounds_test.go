package patching

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/run"
)

func TestRoundsShareLimits(t *testing.T) {
	nodes := make([]fleet.NodeView, 100)
	for i := range nodes {
		nodes[i].InstanceId = fleet.NodeID(fmt.Sprint(i))
	}
	for _, c := range []struct {
		status, reason string // of one host in each round
		want           string // first host, concurrency and allowed errors of each round
		skipped        int
	}{
		{"Success", "", "0/10/2 25/10/2 50/10/2 75/10/2", 0},
		{"DeliveryTimedOut", fleet.ReasonNotDelivered, "0/10/2 25/10/2 50/10/2 75/10/2", 0},
		{"Failed", "", "0/10/2 25/10/1 50/10/0", 25},
		{"DeliveryTimedOut", fleet.ReasonSilentBegun, "0/10/2 25/10/1 50/10/0", 25},
		{"Cancelled", "", "0/10/2", 75},
	} {
		p, skipped := NewSet(nodes, time.Time{}), 0
		var rounds []string
		var send func([]fleet.NodeView, run.Options) error
		send = func(to []fleet.NodeView, o run.Options) error {
			if len(to) > 25 {
				return p.sendInHalves(to, o, func(*Host) { skipped++ }, send)
			}
			rounds = append(rounds, fmt.Sprintf("%s/%s/%s", to[0].InstanceId, o.Concurrency, o.MaxErrors))
			h := p.Hosts[to[0].InstanceId]
			h.Status, h.Reason = c.status, c.reason
			return nil
		}
		err := send(nodes, run.Options{Concurrency: "10%", MaxErrors: "2%"})
		if got := strings.Join(rounds, " "); err != nil || got != c.want || skipped != c.skipped {
			t.Errorf("%s %s: rounds %s, %d skipped, %v; want %s, %d", c.status, c.reason, got, skipped, err, c.want, c.skipped)
		}
	}
}
