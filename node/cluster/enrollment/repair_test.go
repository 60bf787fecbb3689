package enrollment

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// startAgent does what an agent does to its data directory when it starts.
func (w *world) startAgent() error {
	_, err := PrepareStart(w.t.Context(), RepairOptions{DataDir: w.dir.Path(), Now: time.Now})
	return err
}

func overwrite(t *testing.T, path, content string) {
	t.Helper()
	testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o600))
}

// nextTrust returns a later trust.json than the voter has.
func (w *world) nextTrust(t *testing.T) *identity.Trust {
	_, root, err := identity.OpenRootKeyFile(w.options.RootKeyPath, nil)
	testcheck.NoError(t, err)
	next := *w.fsm.Store().Trust()
	next.Version++
	next.FirstOperator = nil
	signed := must[[]byte](t)(identity.SignTrust(root, next))
	return must[*identity.Trust](t)(identity.ParseTrust(signed, w.result.Root))
}

func TestSpareHasTheNewestTrust(t *testing.T) {
	w := newWorld(t, nil)
	testcheck.NoError(t, w.startAgent())
	next := w.nextTrust(t)
	testcheck.NoError(t, w.dir.SaveTrust(next))

	overwrite(t, w.dir.File("trust.json"), "evidence")
	testcheck.NoError(t, w.startAgent())
	if got := must[*identity.Trust](t)(w.dir.Trust(w.result.Root)); got.Version != next.Version {
		t.Errorf("trust.json has version %d, want %d", got.Version, next.Version)
	}
	if kept := must[[]byte](t)(os.ReadFile(w.dir.File("trust.json.damaged"))); string(kept) != "evidence" {
		t.Errorf("the damaged file has %q", kept)
	}
}

func TestFetchedTrustMustReachTheFloor(t *testing.T) {
	simulate(t, "outdated voter", func(t *testing.T, w *world) {
		var joined *JoinResult
		rejoin := func(context.Context, []byte) (*fleet.Node, error) { return w.fsm.Store().Node(joined.Node), nil }
		w.quorumHost(func(c *ServerConfig) { c.Rejoin = rejoin })
		token := w.activation(1, time.Hour, "10.0.0.1:7790")
		join := w.joinOptions(token)
		joined = must[*JoinResult](t)(Join(t.Context(), join))

		overwrite(t, filepath.Join(join.DataDir, "trust.json"), "")
		o := RepairOptions{DataDir: join.DataDir, Now: join.Now, Dial: join.Dial}
		newer := token
		newer.Code = identity.NewCodeWithFloor(identity.TrustFloor{Epoch: 1, Version: 2})
		testcheck.Error(t, RepairWithToken(t.Context(), o, newer), fleet.Unauthenticated, "older than the trust floor")

		withoutFloor := token
		withoutFloor.Code = identity.Code{1}
		testcheck.Error(t, RepairWithToken(t.Context(), o, withoutFloor), fleet.Invalid, "too old")

		_, err := PrepareStart(t.Context(), o)
		testcheck.Error(t, err, fleet.Corrupt, "trust.json is damaged")
		testcheck.NoError(t, RepairWithToken(t.Context(), o, token))

		// The host learns of a change that both the token and the voter predate.
		must[[]Damage](t)(PrepareStart(t.Context(), o))
		dir := &Dir{path: o.DataDir}
		testcheck.NoError(t, dir.SaveTrust(w.nextTrust(t)))
		overwrite(t, dir.File("trust.json"), "")
		overwrite(t, dir.spare("trust.json"), "")
		testcheck.Error(t, RepairWithToken(t.Context(), o, token), fleet.Invalid, "too old")
	})
}

func TestSpareFromBeforeADowngradeIsNotTrusted(t *testing.T) {
	w := newWorld(t, nil)
	testcheck.NoError(t, w.startAgent())
	overwrite(t, w.dir.File("peers.json"), `{"version": 1, "peers": []}`) // as release 0.4.0 writes it
	overwrite(t, w.dir.File("trust.json"), "")
	testcheck.Error(t, w.startAgent(), fleet.Corrupt, "trust.json is damaged")
}

func TestSparesReturnAfterAFailedWrite(t *testing.T) {
	w := newWorld(t, nil)
	testcheck.NoError(t, w.dir.ReplenishSpares())

	// A directory in its place makes the next write of the spare fail.
	testcheck.NoError(t, os.Remove(w.dir.spare("trust.json")))
	testcheck.NoError(t, os.Mkdir(w.dir.spare("trust.json"), 0o700))
	testcheck.NoError(t, w.dir.SaveTrust(w.nextTrust(t)))

	overwrite(t, w.dir.File("keys/agent.key"), "") // this must not reach its spare
	testcheck.NoError(t, w.dir.ReplenishSpares())
	overwrite(t, w.dir.File("trust.json"), "")
	testcheck.NoError(t, w.startAgent())
}

func TestLaterFormatsAreNotRepaired(t *testing.T) {
	for name, content := range map[string]string{"FORMAT": "2\n", "fleet.json": `{"version": 2}`, "journal": "fleet journal v2\n"} {
		w := newWorld(t, nil)
		testcheck.NoError(t, w.startAgent())
		overwrite(t, w.dir.File(name), content)
		testcheck.Error(t, w.startAgent(), fleet.Corrupt, "release")
		if got := must[[]byte](t)(os.ReadFile(w.dir.File(name))); string(got) != content {
			t.Errorf("%s was replaced", name)
		}
	}
}

func TestRetiredKeysHaveNoSpares(t *testing.T) {
	w := newWorld(t, nil)
	testcheck.NoError(t, w.startAgent())
	testcheck.NoError(t, w.dir.Retire(Retired{}))
	keys := must[[]string](t)(filepath.Glob(w.dir.spare("*.key")))
	if len(keys) != 1 || filepath.Base(keys[0]) != "agent.key" {
		t.Errorf("spare keys: %v", keys)
	}
}

func TestExamineFeatureFiles(t *testing.T) {
	w := newWorld(t, nil)
	for _, tc := range []struct {
		name, content string
		stops         Impact
	}{
		{"guard.json", `{"Version":1}`, StopsFeature},
		{"patch/state.json", `{"Seen":{}}`, StopsFeature},
		{"packages/0123456789abcdef/state.json", `{"Format":1}`, StopsFeature},
		{"ports.nft", "table inet fleet\ndelete table inet fleet\n", StopsFeature},
		{"hardening/cis.json", `{"Format":1}`, StopsNothing},
		{"associations/list", "\x92\x01\xa1a", StopsNothing},
		{"quorum/history/" + fleet.Sum([]byte("rows")).String(), "rows", StopsNothing},
	} {
		for _, damaged := range []string{"", tc.content[:len(tc.content)/2], strings.Repeat("\x00", len(tc.content))} {
			overwrite(t, w.dir.File(tc.name), damaged)
			found := Examine(t.Context(), w.dir.Path())
			if len(found) != 1 || found[0].Name != tc.name || found[0].Stops != tc.stops {
				t.Errorf("%s with %q: %+v", tc.name, damaged, found)
			}
		}

		overwrite(t, w.dir.File(tc.name), tc.content)
		if found := Examine(t.Context(), w.dir.Path()); len(found) > 0 {
			t.Errorf("intact %s: %+v", tc.name, found)
		}
	}
}

func TestRulesAreComplete(t *testing.T) {
	for _, rule := range startupRules {
		if rule.check == nil || rule.remedy == nil {
			t.Errorf("%s needs a check and a remedy", rule.name)
		}
	}
	for _, rule := range featureRules {
		if (rule.outcome == "") == (rule.loss == "") {
			t.Errorf("%s needs either an outcome or a loss", rule.pattern)
		}
	}
}

// A power cut has emptied stored outputs and another file. The repair deletes only those outputs.
func TestDeleteDamagedOutputs(t *testing.T) {
	w := newWorld(t, nil)
	digest := func(content string) string { return fleet.Sum([]byte(content)).String() }
	intact := "blob/" + digest("intact")
	overwrite(t, w.dir.File(intact), "intact")
	for _, name := range []string{"blob/" + digest("a"), "blob/pack-" + digest("b"), "quorum/history/" + digest("c"), "hardening/cis.json"} {
		overwrite(t, w.dir.File(name), "")
	}

	repairs := DeleteDamagedOutputs(t.Context(), w.dir.Path())

	if len(repairs) != 1 || !strings.Contains(repairs[0].Message, "(3)") {
		t.Errorf("got the repairs %+v, want one of 3 files", repairs)
	}
	if left := Examine(t.Context(), w.dir.Path()); len(left) != 1 || left[0].Name != "hardening/cis.json" {
		t.Errorf("got the remaining damage %+v, want only hardening/cis.json", left)
	}
	if !w.dir.exists(intact) {
		t.Error("the intact output was deleted")
	}
}
