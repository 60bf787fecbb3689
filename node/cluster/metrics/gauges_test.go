package metrics

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/findingspec"
	"fleet/raftfsm/state"
)

type voter struct {
	Host
	store *state.Store
	leads bool
}

func (voter) LocalStatus() fleet.LocalStatus {
	return fleet.LocalStatus{Disk: fleet.DiskState{Total: 1}}
}
func (voter) Health(context.Context) fleet.Health { return fleet.HealthOf(3, 3, true) }
func (voter) Backups() []backup.Status            { return []backup.Status{{Last: time.Unix(1, 0)}} }
func (voter) Certificates() map[string]time.Time {
	return map[string]time.Time{"quorum": time.Unix(1, 0)}
}
func (v voter) CommittedState() *state.Store { return v.store }
func (v voter) Leads() bool                  { return v.leads }

func (voter) LocalWarnings(context.Context) fleet.WarningList {
	return fleet.WarningList{Warnings: []fleet.Warning{{Code: "DormantGrants"}}}
}

func (voter) Compliance() *findingspec.Evaluation {
	return &findingspec.Evaluation{Time: time.Unix(1800000000, 0), Rules: []findingspec.RuleCount{
		{Rule: "state:ntp", Type: "association", Severity: "HIGH", Compliant: 5, NonCompliant: 2},
		{Rule: "broken", Type: "rule", Severity: "LOW", Unknown: 7, Failed: true},
	}}
}

func TestOnlyTheLeaderReportsComplianceAndDeliveries(t *testing.T) {
	store := state.New()
	txn := store.Write()
	txn.PutAudit(state.Audit{Seq: 42})
	txn.PutDelivery(&fleet.Delivery{Name: "mail", Sent: 9, FailingSince: 1})
	txn.PutDelivery(&fleet.Delivery{Name: "chat"})
	txn.Commit()
	for _, leads := range []bool{true, false} {
		server := httptest.NewServer(handler(&Sink{}, New(voter{store: store, leads: leads}, "")))
		_, text := get(t, server, "/metrics")
		server.Close()
		parser := expfmt.NewTextParser(model.LegacyValidation)
		families, err := parser.TextToMetricFamilies(strings.NewReader(text))
		testcheck.NoError(t, err)
		var parsed strings.Builder
		for _, f := range families {
			_, err := expfmt.MetricFamilyToText(&parsed, f)
			testcheck.NoError(t, err)
		}
		for _, line := range []string{
			`fleet_audit_last_seq 42`,
			`fleet_compliance_evaluated_timestamp_seconds 1.8e+09`,
			`fleet_compliance_hosts{rule="state:ntp",type="association",severity="high",status="compliant"} 5`,
			`fleet_compliance_hosts{rule="state:ntp",type="association",severity="high",status="non_compliant"} 2`,
			`fleet_compliance_hosts{rule="broken",type="rule",severity="low",status="unknown"} 7`,
			`fleet_compliance_rule_error{rule="broken"} 1`,
			`fleet_notification_failing{notification="mail"} 1`,
			`fleet_notification_failing{notification="chat"} 0`,
			`# TYPE fleet_notification_sent_total counter`,
			`fleet_notification_sent_total{notification="mail"} 9`,
		} {
			if want := leads || strings.HasPrefix(line, "fleet_audit"); strings.Contains(parsed.String(), line+"\n") != want {
				t.Errorf("leader: %v, want %s: %v\n%s", leads, line, want, text)
			}
		}
	}
}
