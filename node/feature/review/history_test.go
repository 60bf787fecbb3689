package review

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// A pastQuery is a review of the past, and the condition of the trail that it reads.
type pastQuery struct {
	since, until time.Time
	hosts        []string
	account      string

	firstLine int // the lines before it have expired
	search    fleet.ListAuditResult
}

func (w *world) reviewPast(q pastQuery) (rows []fleet.HostAccess, _ *fleet.ListPastAccessResult, _ error) {
	w.t.Helper()
	req := &fleet.ListPastAccessRequest{Period: fleet.AuditPeriod{Since: q.since, Until: q.until}, Nodes: q.hosts}
	history, err := NewHistory(w.fsm.Store(), req)
	if err != nil {
		return nil, nil, err
	}

	for i, line := range w.trail[q.firstLine:] {
		var r fleet.AuditRecord
		testcheck.NoError(w.t, json.Unmarshal(line, &r))
		if i == 0 && q.firstLine > 0 {
			q.search.Oldest = r.Time
		}
		if slices.Contains(HistorySearch().Actions, r.Action) {
			testcheck.NoError(w.t, history.Add(&r))
		}
	}

	result, err := history.Review(w.t.Context(), &q.search, q.account, func(row *fleet.HostAccess) error {
		rows = append(rows, *row)
		return nil
	})
	return rows, result, err
}

// wait lets time pass, and returns the moment halfway through.
func (w *world) wait(d time.Duration) time.Time {
	w.now = time.Unix(0, w.stamp()).Add(d)
	return w.now.Add(-d / 2)
}

func (w *world) revoke(name string) {
	w.apply(&entry.RevokeLease{Authority: w.signed("ada", "RevokeLease", entry.RevokeLeaseV1{Name: name, PublicKey: publicKey(name), Person: true})})
}

func (w *world) removeOperator(name string) {
	w.apply(&entry.DeleteOperator{Authority: w.signed("ada", "DeleteOperator", entry.DeleteOperatorV1{Name: name})})
}

// changeAtRandom makes one change to the world of populate. Apply rejects some of them.
func (w *world) changeAtRandom(r *rand.Rand, step int) {
	role, host := fmt.Sprint("r", r.IntN(5)), pick(r, "voter", "web", "db", "bare")
	switch r.IntN(10) {
	case 0:
		w.putRole(role, randomRule(r), randomRule(r))
	case 1:
		w.must(w.label("ada", host, hostLabels[pick(r, "web", "db")]))
	case 2:
		req := entry.RemoveTagsFromResourceV1{ResourceType: "ManagedInstance", ResourceId: string(nodeID(host)), TagKeys: []string{pick(r, "role", "env")}}
		w.must(&entry.RemoveTags{Authority: w.signed("ada", "RemoveTagsFromResource", req)})
	case 3:
		w.apply(&entry.PutOperator{Authority: w.signed("ada", "PutOperator", entry.PutOperatorV1{Name: pick(r, "op0", "op1", "bot"), Roles: []string{role}})})
	case 4:
		w.removeOperator(pick(r, "op0", "op1", "op2", "bot"))
	case 5:
		w.revoke(pick(r, "lease0", "lease1", "kim@corp", "approved-kim"))
	case 6:
		w.groups[pick(r, "g0", "g1")] = []string{role}
		w.putProvider()
	case 7:
		w.login(fmt.Sprint("user", step), pick(r, "g0", "g1"), 600)
	case 8:
		w.askFor(pick(r, "op2", "lee@corp"), role, fmt.Sprint("later", step))
	default: // a new lease, or the renewal of one
		req := entry.CreateLeaseV1{Name: "renewed", PublicKey: publicKey("renewed"), Roles: []string{"r0"}, Until: w.now.Add(pick(r, time.Minute, time.Hour)).Unix()}
		w.apply(&entry.CreateLease{Authority: w.signed("ada", "CreateLease", req)})
	}
}

// accessOf describes a row without its times and its explanation.
func accessOf(row *fleet.HostAccess) string {
	return fmt.Sprint(row.Host, " ", row.Who, " ", row.Kind, " ", row.Via, " ", row.Role, " ", row.Lease, " ", row.Accounts, " ", row.Allows)
}

// A fleet changes at random, and its access is reviewed after each change. Days later, when the state has
// deleted every lease, a review of the whole period must show the same access at each of those moments.
// TestAccessAgreesWithApply checks the reviews that serve as witnesses here.
func TestHistoryAgreesWithEarlierReviews(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for seed := range uint64(15) {
		w := newWorld(t)
		r := rand.New(rand.NewPCG(seed, 2))
		began := w.now
		w.populate(r)

		witnessed := map[time.Time]map[string]bool{}
		for step := range 25 {
			moment := w.wait(pick(r, 3*time.Second, 70*time.Second, 7*time.Minute) + 100*time.Millisecond)
			witnessed[moment] = map[string]bool{}
			access := NewAccess(w.view(), engine.Input{Stamp: moment.UnixNano()})
			for _, n := range w.view().Nodes() {
				for _, row := range access.To(n, "") {
					witnessed[moment][accessOf(&row)] = true
					seen[row.Via] = true
				}
			}
			w.changeAtRandom(r, step)
		}
		for range 3 {
			w.wait(48 * time.Hour)
			w.must(w.label("ada", "web", map[string]string{"role": "retired"}))
		}

		rows, result, err := w.reviewPast(pastQuery{since: began, until: w.now})
		testcheck.NoError(t, err)

		if len(result.Gaps) > 0 {
			t.Errorf("seed %d: gaps %v in a complete history", seed, result.Gaps)
		}
		for moment, want := range witnessed {
			missing := maps.Clone(want)
			for _, row := range rows {
				if row.From.Nanos() > moment.UnixNano() || row.Until != 0 && row.Until.Nanos() <= moment.UnixNano() {
					continue
				}
				delete(missing, accessOf(&row))
				if !want[accessOf(&row)] && !strings.Contains(row.How, maybeSuspended) {
					t.Fatalf("seed %d at %s: listed %+v, which had no access", seed, moment, row)
				}
			}
			if len(missing) > 0 {
				t.Fatalf("seed %d at %s: omitted %q", seed, moment, slices.Sorted(maps.Keys(missing)))
			}
		}
	}

	for _, via := range []string{fleet.ViaKey, fleet.ViaLogin, fleet.ViaGroup, fleet.ViaLease, fleet.ViaApproval, fleet.ViaLabels} {
		if !seen[via] {
			t.Errorf("no seed gave access through %s", via)
		}
	}
}

// newTeamWorld has the role web-shell for the hosts with role=web, which the group team gets at corp.
func newTeamWorld(t *testing.T) *world {
	w := newWorld(t)
	w.putRole("web-shell", fleet.AccessRule{Operations: []string{policy.StartSession}, Labels: map[string]string{"role": "web"}})
	w.groups = map[string][]string{"team": {"web-shell"}}
	w.putProvider()
	return w
}

// Jörg logs in for ten minutes. Then the provider is removed, and so is the host. A review of that day
// still has the login, with its times and the real name.
func TestHistoryKeepsWhatWasRemoved(t *testing.T) {
	w := newTeamWorld(t)
	began := w.wait(time.Hour)
	loggedIn := w.now
	w.login("jörg.müller", "team", 600)
	w.wait(time.Hour)
	removal := &entry.Define{Type: fleet.ProviderType}
	removal.Authority = w.signed("ada", removal.Operation(), entry.DefineV1{Items: []entry.DefineItemV1{{Name: "corp", Expect: 1, Remove: true}}})
	w.must(removal)
	w.must(&entry.RemoveNode{Authority: w.signed("ada", entry.KindRemoveNode.Operation(), map[string]any{"InstanceId": nodeID("web")})})
	w.wait(time.Hour)

	rows, result, err := w.reviewPast(pastQuery{since: began, until: w.now, hosts: []string{"web"}})
	testcheck.NoError(t, err)

	i := slices.IndexFunc(rows, func(row fleet.HostAccess) bool { return row.User == "jörg.müller" })
	if i < 0 || !strings.Contains(namesIn(rows), "team@corp") || len(result.Gaps) > 0 {
		t.Fatalf("rows %+v with gaps %v, want jörg.müller and team@corp without gaps", rows, result.Gaps)
	}
	from, until := int64(rows[i].From), int64(rows[i].Until)
	if from != loggedIn.Unix() || until != loggedIn.Unix()+600 {
		t.Errorf("the login lasted from %d to %d, want ten minutes from %d", from, until, loggedIn.Unix())
	}
}

// A review reports each way in which its history is incomplete, and no other.
func TestHistoryReportsGaps(t *testing.T) {
	w := newTeamWorld(t)
	w.addOperator("kim", "web-shell")
	beforeTrail := w.wait(time.Hour)
	firstLine := len(w.trail)
	w.addOperator("lee", "web-shell")
	soonAfter := w.wait(time.Hour)
	w.wait(entry.MaxLeaseLife)
	beforeRelabeling := w.wait(time.Hour)
	w.must(w.label("ada", "web", map[string]string{"role": "db"}))
	afterRelabeling := w.wait(time.Hour)

	const withTeam, withoutTeam = "(root-key) ada kim lee team@corp", "(root-key) ada"
	for _, test := range []struct {
		name     string
		query    pastQuery
		host     string
		want     string
		wantGaps int
	}{
		{"whole trail", pastQuery{since: beforeRelabeling}, "web", withTeam, 0},
		{"before the fleet existed", pastQuery{since: beforeTrail.AddDate(-1, 0, 0)}, "web", "", 0},
		{"missing lines", pastQuery{since: beforeRelabeling, search: fleet.ListAuditResult{MissingLines: 1}}, "web", withTeam, 1},
		{"damaged line", pastQuery{since: beforeRelabeling, search: fleet.ListAuditResult{Damaged: 7}}, "web", withTeam, 1},
		{"label older than the trail, since changed", pastQuery{since: beforeRelabeling, firstLine: firstLine}, "web", withTeam, 1},
		{"label set within the trail", pastQuery{since: afterRelabeling, firstLine: firstLine}, "web", withoutTeam, 0},
		{"label older than the trail, unchanged", pastQuery{since: beforeRelabeling, firstLine: firstLine}, "db", withoutTeam, 0},
		{"a lease can be older than the trail", pastQuery{since: soonAfter, firstLine: firstLine}, "db", withoutTeam, 1},
		{"period starts before the trail", pastQuery{since: beforeTrail, until: soonAfter, firstLine: firstLine}, "db", withoutTeam, 2},
	} {
		if test.query.until.IsZero() {
			test.query.until = test.query.since.Add(time.Second)
		}
		test.query.hosts = []string{test.host}

		rows, result, err := w.reviewPast(test.query)
		testcheck.NoError(t, err)

		if got := namesIn(rows); got != test.want || len(result.Gaps) != test.wantGaps {
			t.Errorf("%s: %q with gaps %v, want %q with %d", test.name, got, result.Gaps, test.want, test.wantGaps)
		}
	}

	rows, _, err := w.reviewPast(pastQuery{since: beforeTrail, until: beforeTrail.Add(time.Second), firstLine: firstLine})
	if fleet.KindOf(err) != fleet.NotFound || len(rows) > 0 {
		t.Errorf("a period before the trail: %d rows and error %v, want only NotFound", len(rows), err)
	}
}

// A restore undoes the changes since its backup, and their lines. Only a review of that time has a gap.
func TestHistoryReportsRestore(t *testing.T) {
	w := newTeamWorld(t)
	beforeBackup := w.wait(time.Hour)
	backup := w.now
	lost := w.wait(time.Hour)
	w.Append(0, entry.EncodeLine(&fleet.AuditRecord{Time: w.now.UTC().Format(fleet.AuditTimeLayout), Activity: fleet.Activity{
		Action: fleet.ActionRestore,
		Hosts:  []fleet.AuditHost{{ID: nodeID("voter")}},
		Detail: map[string]string{"LastChange": backup.UTC().Format(fleet.AuditTimeLayout)},
	}}))
	afterRestore := w.wait(time.Hour)

	for moment, want := range map[time.Time]int{beforeBackup: 0, lost: 1, afterRestore: 0} {
		_, result, err := w.reviewPast(pastQuery{since: moment, until: moment.Add(time.Second)})
		testcheck.NoError(t, err)

		if len(result.Gaps) != want {
			t.Errorf("at %s: gaps %v, want %d", moment, result.Gaps, want)
		}
	}
}

// A role that selects hosts by label excludes voters. So Kim's access to web ends when it becomes one.
func TestHistoryFollowsVoters(t *testing.T) {
	w := newTeamWorld(t)
	w.addOperator("kim", "web-shell")
	before := w.wait(time.Hour)
	w.Append(0, entry.EncodeLine(&fleet.AuditRecord{Time: w.now.UTC().Format(fleet.AuditTimeLayout), Activity: fleet.Activity{
		Action: fleet.ActionChangeTrust,
		Hosts:  []fleet.AuditHost{{ID: nodeID("web")}},
		Detail: map[string]string{"Version": "2"},
	}}))
	after := w.wait(time.Hour)

	for moment, want := range map[time.Time]string{before: "web", after: "voter"} {
		rows, result, err := w.reviewPast(pastQuery{since: moment, until: moment.Add(time.Second)})
		testcheck.NoError(t, err)

		kims := slices.DeleteFunc(rows, func(row fleet.HostAccess) bool { return row.Who != "kim" })
		if len(kims) != 1 || kims[0].Host != want || len(result.Gaps) > 0 {
			t.Errorf("at %s: Kim has %+v with gaps %v, want only %s", moment, kims, result.Gaps, want)
		}
	}
}

// Kim has two logins, gets approved access, and one login is revoked. Once the state has deleted the leases, it is
// unknown whether that login had asked. The access is then listed as certain only until the revocation.
func TestHistoryMarksUncertainAccess(t *testing.T) {
	w := newTeamWorld(t)
	w.putOperator(entry.PutOperatorV1{Name: "approver", PublicKey: publicKey("approver"), May: []string{policy.Read}})
	onRequest := fleet.AccessRole{
		Rules:     []fleet.AccessRule{{Operations: []string{policy.SendCommand}}},
		Approvers: &fleet.Approvers{From: []string{"approver"}, Required: 1},
	}
	w.define(fleet.RoleType, "root", policy.Encode(&onRequest))
	w.groups["team"] = []string{"root"}
	w.putProvider()

	w.login("kim", "team", 0)
	second := entry.CreateLeaseV1{
		Name: "kim@corp", PublicKey: publicKey("second"), Roles: []string{"root"}, Until: w.now.Add(time.Hour).Unix(),
		Login: &fleet.Login{Provider: "corp", Issuer: "ldap:corp", Subject: "kim", User: "kim", Groups: []string{"team"}},
	}
	w.must(&entry.CreateLease{Authority: w.signed("ada", "CreateLease", second)})
	if !w.askFor("kim@corp", "root", "approved") {
		t.Fatal("the request was not granted")
	}
	began := w.wait(time.Minute)
	w.must(&entry.RevokeLease{Authority: w.signed("ada", "RevokeLease", entry.RevokeLeaseV1{Name: second.Name, PublicKey: second.PublicKey})})

	uncertainty := func() (marks []bool) {
		rows, _, err := w.reviewPast(pastQuery{since: began, until: w.now, hosts: []string{"db"}})
		testcheck.NoError(t, err)
		for _, row := range rows {
			if row.Lease == "approved" {
				marks = append(marks, strings.Contains(row.How, maybeSuspended))
			}
		}
		return marks
	}

	w.wait(time.Minute)
	if got, want := uncertainty(), []bool{false}; !slices.Equal(got, want) {
		t.Errorf("while the lease is stored, its rows are uncertain: %v, want %v", got, want)
	}

	w.wait(48 * time.Hour)
	w.addOperator("later", "web-shell") // any entry prunes leases
	if got, want := uncertainty(), []bool{false, true}; !slices.Equal(got, want) {
		t.Errorf("after the lease is deleted, its rows are uncertain: %v, want %v", got, want)
	}
}

// The provider takes the role from Kim's only group while she is logged in. Her access surely ends then.
func TestHistoryEndsLoginThatLostItsRole(t *testing.T) {
	w := newTeamWorld(t)
	w.login("kim", "team", 0)
	before := w.wait(time.Hour)
	w.groups["team"] = []string{"viewer"}
	w.putProvider()
	after := w.wait(time.Hour)

	for moment, want := range map[time.Time]string{before: "(root-key) ada kim@corp team@corp", after: "(root-key) ada"} {
		rows, _, err := w.reviewPast(pastQuery{since: moment, until: moment.Add(time.Second), hosts: []string{"web"}})
		testcheck.NoError(t, err)

		if got := namesIn(rows); got != want {
			t.Errorf("at %s: %q, want %q", moment, got, want)
		}
	}
}
