package raftfsm

import (
	"testing"

	"fleet/node/fleet"
)

func TestFrozenTextsHavePlainWording(t *testing.T) {
	for _, text := range []string{
		reasonCancelled, reasonNoTurn, reasonNotReleased, reasonNotReleased2, fleet.ReasonLeft, fleet.ReasonReplacedBefore,
	} {
		if fleet.PlainReason(text) == text {
			t.Errorf("no plain wording for %q", text)
		}
	}
}
