package recordings

import (
	"errors"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

func TestLostAccess(t *testing.T) {
	web := []fleet.HeldRole{{Name: "web", Rules: []fleet.AccessRule{{Operations: []string{policy.StartSession}, Labels: map[string]string{"role": "web"}}}}}
	need := policy.Request{Operation: policy.StartSession, Host: &policy.Host{}, Account: "root"}
	for want, c := range map[string]struct {
		o   *fleet.Operator
		err error
	}{
		"":            {o: &fleet.Operator{May: []string{"*"}}},
		"was revoked": {err: errors.New("was revoked")},
		"role web allows it only on hosts with role=web": {o: &fleet.Operator{Held: web}},
		"lease ci expired at 1970-01-01T00:00:00Z":       {o: &fleet.Operator{Name: "ci", Parent: "kim", Until: 1}},
		"the permissions of operator kim, who issued lease ci, expired at 1970-01-01T00:00:00Z": {
			o: &fleet.Operator{Name: "ci", Parent: "kim", Until: 1, EndsWithParent: true},
		},
	} {
		if got := lostAccess(c.o, c.err, need, time.Unix(1, 0)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
