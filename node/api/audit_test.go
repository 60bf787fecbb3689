package api

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	operatoraudit "fleet/node/operator/audit"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// fillAudit writes n commands by 100 operators.
func (f *fixture) fillAudit(trail *audit.Store, n uint64) (head state.Audit) {
	for head.Seq < n {
		head.Seq++
		i := int(head.Seq)
		line := entry.EncodeLine(&fleet.AuditRecord{
			Seq: head.Seq, Time: epoch.Add(time.Duration(i) * time.Second).Format(fleet.AuditTimeLayout), Index: head.Seq, Prev: head.Hash.String(),
			Activity: fleet.Activity{
				Kind: fleet.AuditChange, Action: "SendCommand", Outcome: fleet.OutcomeSuccess, Operator: fleet.OperatorName(fmt.Sprintf("op%02d", i%100)),
				Address: "10.0.0.7:50312", Target: uuid(i), Hosts: []fleet.AuditHost{{ID: nodeID(i % 500), Name: fmt.Sprint("web", i%500)}},
				Detail:     map[string]string{"Document": "AWS-RunShellScript", "HostCount": "1", "SHA256": fleet.Sum(nil).String()},
				Parameters: map[string]string{"commands": "systemctl restart app"},
			},
		})
		head.Hash = fleet.Sum(line)
		if trail.Append(head.Seq, line); head.Seq%auditformat.SegmentLines == 0 {
			testcheck.NoError(f.t, trail.Flush())
		}
	}
	f.write(func(txn *state.Txn) { txn.PutAudit(head) })
	return head
}

func TestAuditRequiresUnlimitedRead(t *testing.T) {
	trail := audit.Open(t.TempDir())
	w := newTeams(t, func(c *Config) { c.Trail = trail })
	w.fillAudit(trail, 3)
	lines := 0
	count := func([]byte) error { lines++; return nil }
	for _, limited := range []*fixture{w.web, w.lease, w.lead} {
		c := limited.client()
		_, list := c.ListAudit(t.Context(), fleet.ListAuditRequest{}, count)
		_, verify := c.VerifyAudit(t.Context())
		for _, err := range []error{list, verify, c.ExportAudit(t.Context(), fleet.ExportAuditRequest{}, count)} {
			if fleet.KindOf(err) != fleet.Denied || lines > 0 {
				t.Errorf("%s: %d lines, %v", c.Operator(), lines, err)
			}
		}
	}
	if _, err := w.addOperator("auditor", "viewer").client().ListAudit(t.Context(), fleet.ListAuditRequest{}, count); err != nil || lines != 3 {
		t.Errorf("a viewer: %d lines, %v", lines, err)
	}
}

func TestAuditStreamEndsWithThePermission(t *testing.T) {
	trail, checking := audit.Open(t.TempDir()), make(chan struct{})
	w := newTeams(t, func(c *Config) {
		c.Trail = trail
		c.CheckAudit = func(ctx context.Context, _ fleet.NodeID, _ *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
			close(checking)
			<-ctx.Done()
			return nil, ctx.Err()
		}
	})
	w.fillAudit(trail, 3)
	auditor, ended := w.addOperator("auditor", "viewer"), make(chan error)
	c := auditor.client()
	go func() {
		_, err := c.VerifyAudit(t.Context())
		ended <- err
	}()
	<-checking
	w.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{Name: "auditor", Keys: []fleet.PublicKey{auditor.key()}, Roles: []string{"patcher"}})
	})
	if err := <-ended; fleet.KindOf(err) != fleet.Denied {
		t.Errorf("got %v", err)
	}
}

func TestAuditNeedsEvidenceFromVoters(t *testing.T) {
	trail := audit.Open(t.TempDir())
	var answer atomic.Pointer[rpc.CheckAuditResponse]
	f := newFixture(t, func(c *Config) {
		c.Trail = trail
		c.CheckAudit = func(context.Context, fleet.NodeID, *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
			if resp := answer.Load(); resp != nil {
				return resp, nil
			}
			return nil, errors.New("no route")
		}
	})
	head, c := f.fillAudit(trail, 3), f.client()
	for resp, want := range map[*rpc.CheckAuditResponse]string{
		nil:                     fleet.AuditUnknown,
		{First: 1}:              fleet.AuditUnknown,
		{Hash: head.Hash}:       fleet.AuditIntact,
		{Hash: fleet.Digest{1}}: fleet.AuditDiffers,
		{Hash: head.Hash, Problems: []fleet.AuditProblem{{}}}: fleet.AuditDamaged,
	} {
		answer.Store(resp)
		if got, err := c.VerifyAudit(t.Context()); err != nil || got.Voters[0].Status != want {
			t.Errorf("%+v: got %+v, %v; want %s", resp, got, err, want)
		}
		err := c.ExportAudit(t.Context(), fleet.ExportAuditRequest{}, func([]byte) error { return errors.New("got a line") })
		if err == nil || !strings.Contains(err.Error(), "needs the signatures") {
			t.Errorf("export without a signature: %v", err)
		}
	}
}

// BenchmarkAuditSearch reports the peak resident memory of one process that is both the voter
// and the client, which bounds that of each.
func BenchmarkAuditSearch(b *testing.B) {
	const lines = 1_000_000
	resetPeak := func() error { return os.WriteFile("/proc/self/clear_refs", []byte("5"), 0) }
	if err := resetPeak(); err != nil {
		b.Skipf("cannot measure peak memory: %v", err)
	}
	trail := audit.Open(b.TempDir())
	f := newFixture(b, func(c *Config) { c.Trail, c.Heartbeat = trail, 0 })
	f.fillAudit(trail, lines)
	c := f.client()
	for _, search := range []struct {
		operator []string
		want     int
	}{{[]string{"op07"}, lines / 100}, {nil, lines}} {
		b.Run(fmt.Sprint("matches=", search.want), func(b *testing.B) {
			debug.FreeOSMemory()
			testcheck.NoError(b, resetPeak())
			for b.Loop() {
				got := 0
				_, err := operatoraudit.List(b.Context(), c, fleet.ListAuditRequest{Operators: search.operator}, func(*fleet.AuditRecord, []byte) error { got++; return nil })
				if err != nil || got != search.want {
					b.Fatalf("%d lines, %v", got, err)
				}
			}
			status, _ := os.ReadFile("/proc/self/status")
			_, rest, _ := strings.Cut(string(status), "VmHWM:")
			var kib float64
			if _, err := fmt.Sscan(rest, &kib); err != nil || kib*1024 > 100e6 {
				b.Fatalf("the peak is %.0f KiB (%v), and the limit is 100 MB", kib, err)
			}
			b.ReportMetric(kib*1024/1e6, "peak-MB")
		})
	}
}
