package ticket

import (
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

func TestResult(t *testing.T) {
	agent := testKey(40)
	want := testResult()
	s, err := ParseResult(SignResult(agent, want))
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(s.Result, want) {
		t.Errorf("got %+v, want %+v", s.Result, want)
	}
	if err := s.Verify(agent.Public()); err != nil {
		t.Error(err)
	}
	// A stored row is verified from its fields.
	if !identity.Verify(agent.Public(), identity.UseResult, want.Encode(), s.Signature) {
		t.Error("the fields do not give the signed bytes again")
	}
	testcheck.Error(t, s.Verify(testKey(41).Public()), fleet.Unauthenticated, "not signed by")
	forged, err := ParseResult(SignResult(testKey(41), want)) // claims to be from key 40
	if err != nil {
		t.Fatal(err)
	}
	testcheck.Error(t, forged.Verify(testKey(41).Public()), fleet.Unauthenticated, "not signed by")
	testcheck.Error(t, forged.Verify(agent.Public()), fleet.Unauthenticated, "not signed by")
	s.Signature = agent.Sign(identity.UseTicket, s.Payload)
	testcheck.Error(t, s.Verify(agent.Public()), fleet.Unauthenticated, "not signed by")
}

func TestSignResultStates(t *testing.T) {
	for state := range fleet.InvocationState(12) {
		r := testResult()
		r.State = state
		if got, want := SignResult(testKey(40), r) != nil, state.Valid() && state.Final(); got != want {
			t.Errorf("state %d: signed %t, want %t", state, got, want)
		}
	}
}

func TestSignResultSanitizesReason(t *testing.T) {
	for name, c := range map[string]struct{ reason, want string }{
		"short":         {"no such user", "no such user"},
		"long":          {strings.Repeat("a", 300), strings.Repeat("a", 256)},
		"cut character": {strings.Repeat("a", 255) + "é", strings.Repeat("a", 255)},
		"not UTF-8":     {"a\xffb", "a\uFFFDb"},
		"grows":         {strings.Repeat("\xff ", 200), strings.Repeat("\uFFFD ", 64)},
	} {
		r := testResult()
		r.Reason = c.reason
		s, err := ParseResult(SignResult(testKey(40), r))
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if s.Reason != c.want {
			t.Errorf("%s: %q, want %q", name, s.Reason, c.want)
		}
	}
}

func TestParseResultRefuses(t *testing.T) {
	for name, change := range map[string]func(*result){
		"version":       func(r *result) { r.Version = 2 },
		"fleet":         func(r *result) { r.Fleet = "x" },
		"command":       func(r *result) { r.Command = "x" },
		"node":          func(r *result) { r.Node = "x" },
		"pending":       func(r *result) { r.State = fleet.Pending },
		"in progress":   func(r *result) { r.State = fleet.InProgress },
		"unknown state": func(r *result) { r.State = 11 },
		"long reason":   func(r *result) { r.Reason = strings.Repeat("a", 257) },
		"not UTF-8":     func(r *result) { r.Reason = "\xff" },
		"negative time": func(r *result) { r.Ended = -1 },
	} {
		r := result{1, testResult()}
		change(&r)
		payload := wire.MustMarshal(&r)
		_, err := ParseResult(identity.EncodeSigned(payload, testKey(40).Sign(identity.UseResult, payload)))
		if fleet.KindOf(err) != fleet.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}
	_, err := ParseResult(make([]byte, MaxResult+1))
	testcheck.Error(t, err, fleet.TooLarge, "limit")
	_, err = ParseResult(nil)
	testcheck.Error(t, err, fleet.Invalid, "")
}

func TestSignatureCoversCodesAndRemark(t *testing.T) {
	agent := testKey(40)
	signed := testResult()
	signed.ReasonCodes = []fleet.ReasonCode{fleet.OutputCut}
	signed.PatchRemark = &fleet.PatchRemark{Left: "needs a reboot", LeftCode: fleet.RebootPending}
	s, err := ParseResult(SignResult(agent, signed))
	testcheck.NoError(t, err)
	if !reflect.DeepEqual(s.Result, signed) {
		t.Errorf("got %+v, want %+v", s.Result, signed)
	}

	withoutCodes, withoutRemark := signed, signed
	withoutCodes.ReasonCodes = nil
	withoutRemark.PatchRemark = nil
	for _, changed := range []Result{withoutCodes, withoutRemark} {
		if ResultSignedBy(agent.Public(), changed.Encode(), s.Signature) {
			t.Errorf("the signature also fits %+v", changed)
		}
	}
}

// Relays and voters drop a result that exceeds MaxResult, so its command would never end.
func TestLargestResultFits(t *testing.T) {
	r := testResult()
	r.Attempt, r.Index, r.DetailSize, r.Code = math.MaxUint32, math.MaxUint32, math.MaxUint32, math.MinInt32
	r.Reason = strings.Repeat("é", 1000)
	r.ReasonCodes = []fleet.ReasonCode{fleet.StepsSkipped, fleet.OtherPlatform, fleet.NoStepRan, fleet.StepUnsupported, fleet.OutputCut}
	r.PatchRemark = &fleet.PatchRemark{
		Canary: true, Rebooted: true, LeftCode: fleet.SnapshotIncomplete,
		Unmatched: slices.Repeat([]string{strings.Repeat("p", 33)}, 100),
		Left:      strings.Repeat("é\xff", 1000),
	}

	_, err := ParseResult(SignResult(testKey(40), r))

	testcheck.NoError(t, err)
}

func TestParseResultRefusesInvalidCodes(t *testing.T) {
	for want, codes := range map[string][]fleet.ReasonCode{
		"invalid reason code": {"Host\x1b[2J"},
		"exceed the limit":    slices.Repeat([]fleet.ReasonCode{"A"}, 9),
	} {
		r := testResult()
		r.ReasonCodes = codes

		_, err := ParseResult(SignResult(testKey(40), r))

		testcheck.Error(t, err, fleet.Invalid, want)
	}
}
