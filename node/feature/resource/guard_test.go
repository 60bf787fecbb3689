//go:build linux

package resource

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/netcheck"
)

const guardFile = "guard.json"

func newGuard(host Host) *guard.Guard { return New(host).guard }

var allLinks = netcheck.Set{true, true, true, true}

// linkedHost has three witnesses. Its links depend on the content of its file "rules".
type linkedHost struct {
	t     *testing.T
	dir   string
	alone bool
	voter bool
	links func(rules string, witness fleet.NodeID) netcheck.Set
	guard *guard.Guard
}

func newLinkedHost(t *testing.T) *linkedHost {
	h := &linkedHost{t: t, dir: t.TempDir(), links: func(rules string, _ fleet.NodeID) netcheck.Set {
		return netcheck.Set{true, rules != "bad", true, true}
	}}
	h.guard = newGuard(h)
	testcheck.NoError(t, os.WriteFile(h.File("rules"), []byte("old"), 0o600))
	return h
}

func (h *linkedHost) File(name string) string { return filepath.Join(h.dir, name) }
func (h *linkedHost) Address() string         { return "192.0.2.1:7790" }
func (h *linkedHost) Log(string) *slog.Logger { return slog.New(slog.DiscardHandler) }

func (h *linkedHost) rules() string {
	b, _ := os.ReadFile(h.File("rules"))
	return string(b)
}

func (h *linkedHost) Witnesses() netcheck.Witnesses {
	if h.alone {
		return netcheck.Witnesses{Need: 1}
	}
	return netcheck.Witnesses{Hosts: []fleet.NodeID{"a", "b", "c"}, Need: 2, Voter: h.voter,
		Probe: func(_ context.Context, id fleet.NodeID) netcheck.Set { return h.links(h.rules(), id) }}
}

func (h *linkedHost) change(rules string) guard.Change {
	return guard.Change{ID: rules, Undo: guard.Undo{Files: []guard.SavedFile{
		{Path: h.File("rules"), Content: []byte(h.rules()), UID: os.Getuid(), GID: os.Getgid(), Mode: 0o600},
	}}}
}

// apply makes a guarded change that writes c.ID to the rules file and runs the callback.
// ticket is "" for a scheduled run.
func (h *linkedHost) apply(ctx context.Context, ticket string, c guard.Change, then func() error) error {
	s := &converge.Step{Task: &runcmd.Task{Ticket: []byte(ticket), Stderr: io.Discard}}
	return h.guard.Protect(ctx, s, c, func() error {
		testcheck.NoError(h.t, os.WriteFile(h.File("rules"), []byte(c.ID), 0o600))
		if then == nil {
			return nil
		}
		return then()
	})
}

func (h *linkedHost) want(err error, prefix, rules string) {
	h.t.Helper()
	if (err == nil) != (prefix == "") || err != nil && !strings.HasPrefix(err.Error(), prefix) || h.rules() != rules {
		h.t.Fatalf("got %v with the rules %q, want %q with %q", err, h.rules(), prefix, rules)
	}
}

func TestGuardComparesLinks(t *testing.T) {
	type probe = func(changed bool, witness fleet.NodeID, elapsed time.Duration) netcheck.Set
	when := func(works bool) netcheck.Set { return netcheck.Set{works, works, works, works} }
	for name, test := range map[string]struct {
		probe probe
		want  string
	}{
		"no effect":     {func(bool, fleet.NodeID, time.Duration) netcheck.Set { return allLinks }, ""},
		"outbound only": {func(bool, fleet.NodeID, time.Duration) netcheck.Set { return netcheck.Set{netcheck.OutboundTCP: true} }, ""},
		"offline":       {func(bool, fleet.NodeID, time.Duration) netcheck.Set { return netcheck.Set{} }, ""},
		"a voter fails": {func(c bool, id fleet.NodeID, _ time.Duration) netcheck.Set { return when(!c || id != "a") }, ""},
		"slow return":   {func(c bool, _ fleet.NodeID, d time.Duration) netcheck.Set { return when(!c || d > 15*time.Second) }, ""},
		"majority lost": {func(c bool, id fleet.NodeID, _ time.Duration) netcheck.Set { return when(!c || id == "a") }, "rolled back: this host could no longer connect"},
		"gossip lost":   {func(c bool, _ fleet.NodeID, _ time.Duration) netcheck.Set { return netcheck.Set{true, true, true, !c} }, "rolled back: this host could no longer receive"},
		"first probe lost": {func(c bool, _ fleet.NodeID, d time.Duration) netcheck.Set {
			return netcheck.Set{true, !c && d > 0, true, true}
		},
			"rolled back: the fleet could no longer connect"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, start, rules := newLinkedHost(t), time.Now(), "new"
				h.links = func(rules string, id fleet.NodeID) netcheck.Set {
					return test.probe(rules == "new", id, time.Since(start))
				}
				if test.want != "" {
					rules = "old"
				}
				h.want(h.apply(t.Context(), "", h.change("new"), nil), test.want, rules)
				newGuard(h).Recover(t.Context())
				h.want(nil, "", rules)
			})
		})
	}
}

func TestGuardRemembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, ctx := newLinkedHost(t), t.Context()
		h.want(h.apply(ctx, "", h.change("bad"), nil), "rolled back: ", "old")
		h.guard = newGuard(h)
		h.want(h.apply(ctx, "", h.change("bad"), nil), "rolled back earlier, next attempt", "old")
		time.Sleep(time.Hour)
		h.want(h.apply(ctx, "", h.change("bad"), nil), "rolled back: ", "old")
		time.Sleep(time.Hour)
		h.want(h.apply(ctx, "", h.change("bad"), nil), "rolled back earlier, next attempt", "old")
		h.want(h.apply(ctx, "ticket", h.change("bad"), nil), "rolled back: ", "old")

		time.Sleep(100 * time.Hour)
		h.links = func(string, fleet.NodeID) netcheck.Set { return netcheck.Set{} }
		h.want(h.apply(ctx, "", h.change("bad"), nil), "rolled back earlier, and not tried", "old")
		h.want(h.apply(ctx, "", h.change("other"), nil), "", "other")

		h.links = func(string, fleet.NodeID) netcheck.Set { return allLinks }
		h.want(h.apply(ctx, "", h.change("bad"), nil), "", "bad")
		h.links = func(string, fleet.NodeID) netcheck.Set { return netcheck.Set{} }
		h.want(h.apply(ctx, "", h.change("bad"), nil), "", "bad") // it has been verified since
	})
}

func TestGuardInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newLinkedHost(t)
		h.want(h.apply(t.Context(), "", h.change("new"), func() error { return errors.New("reload failed") }), "rolled back: reload failed", "old")

		ctx, cancel := context.WithCancel(t.Context())
		h.want(h.apply(ctx, "", h.change("new"), func() error { cancel(); return nil }), "rolled back: the step was stopped", "old")

		h.want(h.apply(t.Context(), "", h.change("new"), func() error {
			newGuard(h).Recover(t.Context()) // simulates an agent restart
			h.want(nil, "", "old")
			return nil
		}), "", "old")

		c := h.change("bad")
		c.Undo.Files[0].Path = h.File("missing/rules")
		err := h.apply(t.Context(), "", c, nil)
		h.want(err, "the fleet could no longer connect", "bad")
		if !strings.Contains(err.Error(), "the rollback failed") || !strings.Contains(err.Error(), "connectivity has not returned") {
			t.Errorf("failed rollback: %v", err)
		}
	})
}

func TestGuardAlone(t *testing.T) {
	h := newLinkedHost(t)
	h.alone = true
	h.want(h.apply(t.Context(), "ticket", h.change("new"), nil), "", "new")
	c := h.change("own port")
	c.MustVerify = true
	h.want(h.apply(t.Context(), "ticket", c, nil), "not applied: ", "new")
	for _, content := range []string{"{", `{"version":2}`} {
		testcheck.NoError(t, os.WriteFile(h.File(guardFile), []byte(content), 0o600))
		h.want(h.apply(t.Context(), "ticket", h.change("newer"), nil), h.File(guardFile), "new")
	}
}

// Hosts of release 0.2.0 do not dial back, so they cannot show that a voter's port is needed.
func TestGuardWithoutDialBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newLinkedHost(t)
		h.links = func(string, fleet.NodeID) netcheck.Set {
			return netcheck.Set{netcheck.OutboundTCP: true, netcheck.OutboundUDP: true}
		}
		c := h.change("own port")
		c.MustVerify, h.voter = true, true
		h.want(h.apply(t.Context(), "ticket", c, nil), "not applied: ", "old")
		h.voter = false // an outbound-only host
		h.want(h.apply(t.Context(), "ticket", c, nil), "", "own port")
	})
}

// TestGuardFormat reads what version 1 wrote: an upgrade can interrupt a change.
func TestGuardFormat(t *testing.T) {
	h := newLinkedHost(t)
	testcheck.NoError(t, os.WriteFile(h.File(guardFile), []byte(strings.ReplaceAll(`{"version":1,"pending":{"change":"c","subject":"s","undo":{
		"files":[{"path":"DIR/rules","absent":true},{"path":"DIR/saved","content":"eA==","uid":-1,"gid":-1,"mode":416}],
		"commands":[["cp","-p","DIR/saved","DIR/rules"]]}}}`, "DIR", h.dir)), 0o600))
	h.guard.Recover(t.Context())
	h.want(nil, "", "x")
	if info, err := os.Stat(h.File("rules")); err != nil || info.Mode() != 0o640 {
		t.Errorf("restored file: %v, %v", info, err)
	}
}
