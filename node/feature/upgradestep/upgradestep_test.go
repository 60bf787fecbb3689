package upgradestep

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/upgradeorder"
	"fleet/raftfsm/state"
)

type host struct {
	Host
	unknown, unhealthy error
}

func (host) ID() fleet.NodeID                           { return "self" }
func (host) Beat()                                      {}
func (host) CommittedState() *state.Store               { return nil }
func (h host) CheckPeer(identity.Peer) error            { return h.unknown }
func (h host) CheckHealthy(context.Context, bool) error { return h.unhealthy }
func (host) Ready() <-chan struct{}                     { c := make(chan struct{}); close(c); return c }

// start runs a binary with the given content during an upgrade from "old" to "new".
func start(t *testing.T, binary string, h host) *Upgrader {
	dir := t.TempDir()
	path := filepath.Join(dir, "fleet")
	record, err := (&upgrade.Record{
		Format: 1, Command: "00000000-0000-4000-8000-000000000001", Stage: upgrade.Pending, Program: path, Previous: path + ".previous",
		From: upgrade.Build{Digest: fleet.Sum([]byte("old")).String()}, To: upgrade.Build{Digest: fleet.Sum([]byte("new")).String()},
	}).Encode()
	testcheck.NoError(t, errors.Join(err, os.WriteFile(path, []byte(binary), 0o600), os.WriteFile(filepath.Join(dir, upgrade.RecordFile), record, 0o600)))
	p, err := Begin(Config{DataDir: dir, Path: path, Now: time.Now, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(t, err)
	return p.Of(h)
}

func TestOnlyAHealthyNewBinaryIsConfirmed(t *testing.T) {
	for want, p := range map[upgrade.Stage]*Upgrader{
		upgrade.Done:       start(t, "new", host{}),
		upgrade.Pending:    start(t, "new", host{unhealthy: errors.New("no quorum")}),
		upgrade.RolledBack: start(t, "old", host{}),
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			testcheck.NoError(t, p.Run(ctx))
			r, err := upgrade.Load(p.cfg.DataDir)
			testcheck.NoError(t, err)
			if r.Stage != want || p.Unconfirmed.Load() != (want == upgrade.Pending) || (p.Warnings() != nil) != (want == upgrade.RolledBack) {
				t.Errorf("got stage %s, proving %t, warnings %v; want stage %s", r.Stage, p.Unconfirmed.Load(), p.Warnings(), want)
			}
		})
	}
}

func TestSend(t *testing.T) {
	for name, c := range map[string]struct {
		asked, want string
		host        host
		busy        int
		refusal     fleet.Kind
	}{
		"last free slot": {asked: "new", busy: maxHostUploads - 1, want: "new"},
		"no free slot":   {asked: "new", busy: maxHostUploads, refusal: fleet.Throttled},
		"other binary":   {asked: "old", refusal: fleet.NotFound},
		"unknown caller": {asked: "new", host: host{unknown: fleet.Errorf(fleet.Denied, "removed")}, refusal: fleet.Denied},
	} {
		p, got := start(t, "new", c.host), new(strings.Builder)
		for range c.busy {
			p.serving <- struct{}{}
		}
		err := p.send(t.Context(), identity.Peer{}, wire.MustMarshal(&rpc.BlobHead{Digest: fleet.Sum([]byte(c.asked))}), nil, got)
		if got.String() != c.want || fleet.KindOf(err) != c.refusal || len(p.serving) != c.busy {
			t.Errorf("%s: got %q, %v, %d busy slots; want %q, %v, %d", name, got, err, len(p.serving), c.want, c.refusal, c.busy)
		}
	}
}

func TestVoterServesOnlyTargetsOfAnOpenUpgrade(t *testing.T) {
	digest := fleet.Sum([]byte("new"))
	for name, change := range map[string]func(*fleet.Command){
		"valid":          func(*fleet.Command) {},
		"ended":          func(c *fleet.Command) { c.Ended = 1 },
		"other host":     func(c *fleet.Command) { c.Targets[0] = "b" },
		"other document": func(c *fleet.Command) { c.DocumentName = "other" },
	} {
		c, store := &fleet.Command{ID: "c", DocumentName: upgradeorder.Document, Targets: []fleet.NodeID{"a"}}, state.New()
		c.Parameters = wire.MustMarshal(wire.StringMap{"programs": {"linux/amd64 " + digest.String() + " 3"}})
		change(c)
		txn := store.Write()
		txn.PutCommand(c)
		txn.Commit()
		if got, want := hasFetchOrder(store, "a", digest), name == "valid"; got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
		if hasFetchOrder(store, "a", fleet.Sum(nil)) {
			t.Errorf("%s: serves a blob that the command does not name", name)
		}
	}
}
