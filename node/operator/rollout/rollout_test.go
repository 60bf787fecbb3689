package rollout

import (
	"errors"
	"slices"
	"testing"
)

func TestRoundsShareMaxErrors(t *testing.T) {
	p := Plan{Phases: []Phase{{Rest, make([]Host, 20), 2, 2}}, round: 5}
	var got [][2]int
	err := p.Run(t.Context(), nil, func(phase Phase, hosts []Host) (int, error) {
		got = append(got, [2]int{len(hosts), phase.MaxErrors})
		return 1, nil
	})
	want := [][2]int{{5, 2}, {5, 1}, {5, 0}}
	if stopped, ok := errors.AsType[*Stopped](err); !ok || stopped.Failed != 3 || !slices.Equal(got, want) {
		t.Errorf("hosts and allowed errors %v, %v; want %v, then a stop", got, err, want)
	}
}
