package inboundprobe

import (
	"testing"

	"fleet/node/fleet"
)

func TestProbesYieldToLargeCommands(t *testing.T) {
	underWay := &fleet.Command{Counts: []uint32{fleet.Pending: 9000, fleet.Success: 1000}}
	if got := spacing([]*fleet.Command{underWay}); got != intervalPerHost {
		t.Errorf("during a large command, probes are %s apart, want %s", got, intervalPerHost)
	}

	almostDone := &fleet.Command{Counts: []uint32{fleet.Pending: 10, fleet.Success: 9990}}
	if got := spacing([]*fleet.Command{almostDone}); got != probeSpacing {
		t.Errorf("with few targets left, probes are %s apart, want %s", got, probeSpacing)
	}
}
