package raftfsm

import (
	"testing"

	"fleet/node/fleet"
)

func TestFrozenTextsHavePlainWording(t *testing.T) {
	for _, text := range []string{
		reasonCancelled, reasonNoTurn, reasonNotReleased, reasonNotReleased2, fleet.ReasonLeft, fleet.ReasonReplacedBefore,
		fleet.HealthOf(1, 1, true).Message, fleet.HealthOf(3, 1, true).Message, fleet.HealthOf(3, 3, false).Message,
	} {
		if fleet.PlainReason(text) == text {
			t.Errorf("no plain wording for %q", text)
		}
	}
}
