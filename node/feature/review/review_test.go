package review

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/accountname"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

var (
	accounts     = []string{"root", "deploy"}
	destinations = []string{"localhost:5432", "localhost:6379"}
	hostLabels   = map[string]map[string]string{
		"voter": {"role": "web"}, "web": {"role": "web", "env": "prod"}, "db": {"role": "db", "env": "prod"}, "bare": {},
	}
)

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func randomRule(r *rand.Rand) fleet.AccessRule {
	rule := fleet.AccessRule{Labels: pick(r, nil, hostLabels["voter"], hostLabels["db"], map[string]string{"env": "prod"})}
	rule.Voters = rule.Labels != nil && r.IntN(3) == 0
	switch r.IntN(7) {
	case 0:
		rule.Operations = []string{policy.SendCommand}
	case 1:
		rule.Operations, rule.Accounts = []string{policy.SendCommand}, pick(r, nil, accounts[:1], accounts[1:])
		rule.Documents = []fleet.DocumentRule{{Name: "restart", SHA256: []string{fleet.Sum([]byte("restart")).String()}}}
	case 2:
		rule.Operations = []string{pick(r, "StartSession", "StartSession:deploy", "StartSession:root")}
	case 3:
		rule.Operations, rule.Accounts = []string{policy.StartSession}, pick(r, nil, accounts[1:])
		rule.Tunnels = pick(r, destinations, destinations[:1], destinations[1:])
	case 4:
		rule.Operations = []string{policy.Read}
	case 5:
		rule.Operations = []string{policy.AddTags}
	default:
		rule = fleet.AccessRule{Operations: []string{pick(r, "CreateLease", policy.ChangeAccessLabels)}}
	}
	return rule
}

// populate adds random roles, operators, groups, logins and leases, and ends some of them. Apply
// rejects some of the requests. It returns whose name each key must be listed under.
func (w *world) populate(r *rand.Rand) (people map[string]string) {
	roles := []string{"r0", "r1", "r2", "r3", "r4"}
	some := func() []string { return slices.Compact([]string{pick(r, roles...), pick(r, roles...)}) }
	until := func() int64 { return w.now.Add(pick(r, time.Minute, time.Hour, 5*time.Hour)).Unix() }
	putRole := func(name string) {
		role := fleet.AccessRole{Rules: []fleet.AccessRule{randomRule(r), randomRule(r), randomRule(r)}, RoleTerms: fleet.RoleTerms{MaxDuration: pick(r, "", "", "", "5m")}}
		if r.IntN(4) == 0 {
			role.Approvers = &fleet.Approvers{From: []string{"approver"}, Required: 1}
		}
		w.define(fleet.RoleType, name, policy.Encode(&role))
	}
	for _, name := range roles {
		putRole(name)
	}
	people = map[string]string{"ada": "ada", "approver": "approver"}
	w.putOperator(entry.PutOperatorV1{Name: "approver", PublicKey: publicKey("approver"), May: []string{policy.Read}})
	w.putOperator(entry.PutOperatorV1{Name: "bot", Service: true, Roles: some()})
	for _, name := range []string{"op0", "op1", "op2"} {
		req := entry.PutOperatorV1{Name: name, PublicKey: publicKey(name), Roles: some(), Until: pick(r, 0, 0, until())}
		if r.IntN(4) == 0 {
			req.Roles, req.May = nil, []string{pick(r, "SendCommand", "StartSession", "StartSession:deploy", "Read"), "CreateLease"}
		}
		w.putOperator(req)
		people[name] = name
	}
	w.groups = map[string][]string{"g0": some(), "g1": some()}
	w.putProvider()
	for _, user := range []string{"kim", "lee"} {
		w.login(user, pick(r, "g0", "g1"), pick(r, int64(60), 0))
		people[user+"@corp"] = user + "@corp"
	}
	for i := range 6 {
		name, issuer := fmt.Sprint("lease", i), pick(r, "ada", "ada", "op0", "op1")
		req := entry.CreateLeaseV1{Name: name, PublicKey: publicKey(name), Roles: some()[:1], Until: until(), Parent: pick(r, "", "", "bot")}
		if people[name] = req.Parent; req.Parent == "" {
			people[name] = issuer
		}
		w.apply(&entry.CreateLease{Authority: w.signed(issuer, "CreateLease", req)})
	}
	for _, who := range []string{"op0", "op2", "kim@corp"} {
		name := "approved-" + strings.TrimSuffix(who, "@corp")
		w.askFor(who, pick(r, roles...), name)
		people[name] = who
	}
	for range r.IntN(3) {
		switch name := pick(r, "op0", "op1", "bot", "lease0", "kim@corp"); r.IntN(4) {
		case 0:
			w.apply(&entry.DeleteOperator{Authority: w.signed("ada", "DeleteOperator", entry.DeleteOperatorV1{Name: name})})
		case 1:
			w.apply(&entry.RevokeLease{Authority: w.signed("ada", "RevokeLease", entry.RevokeLeaseV1{Name: name, PublicKey: publicKey(name), Person: true})})
		case 2:
			putRole(pick(r, roles...))
		default:
			w.groups["g0"] = some()
			w.putProvider()
		}
	}
	w.now = w.now.Add(pick(r, time.Second, 10*time.Minute))
	return people
}

// An attempt is something to run on a host: "shell", "tunnel to DESTINATION" or "document NAME".
type attempt struct{ host, account, what string }

func attempts() (all []attempt) {
	for _, host := range []string{"voter", "web", "db", "bare"} {
		for _, account := range accounts {
			for _, what := range []string{"shell", "tunnel to " + destinations[0], "tunnel to " + destinations[1], "document restart", "document other"} {
				all = append(all, attempt{host, account, what})
			}
		}
	}
	return all
}

// claims reports whether a row, as its reader understands it, allows an attempt.
func claims(row *fleet.HostAccess, a attempt) bool {
	kind, object := a.what, ""
	if i := strings.LastIndex(a.what, " "); i >= 0 {
		kind, object = a.what[:i+1], a.what[i+1:]
	}
	list, same := strings.CutPrefix(row.Allows, kind)
	return row.Allows == fleet.AllowsAnything || row.Allows == "shell" && kind == "tunnel to " || same && slices.Contains(strings.Split(list, ", "), object)
}

// TestAccessAgreesWithApply compares the rows with the signed requests that the state machine
// accepts: first as things are, and then after each key has done what the rows say that it can.
func TestAccessAgreesWithApply(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	seen := map[string]int{}
	for seed := range uint64(12) {
		w := newWorld(t)
		r := rand.New(rand.NewPCG(seed, 1))
		people := w.populate(r)
		access := NewAccess(w.view(), engine.Input{Stamp: w.stamp()})
		compare := func(keys map[string]string, accepts func(string, attempt) bool, counts func(*fleet.HostAccess) bool) {
			all := attempts()
			for _, i := range r.Perm(len(all))[:8] {
				a := all[i]
				listed, accepted := map[string]bool{}, map[string]bool{}
				for _, row := range access.To(w.view().Node(nodeID(a.host)), a.account) {
					if row.Kind != fleet.WhoRootKey && counts(&row) && claims(&row, a) {
						listed[row.Who] = true
						seen[row.Via]++
					}
				}
				for key, who := range keys {
					if !accepted[who] && accepts(key, a) {
						accepted[who] = true
					}
				}
				if fmt.Sprint(listed) != fmt.Sprint(accepted) {
					t.Fatalf("seed %d, %+v:\nlisted   %v\naccepted %v", seed, a, listed, accepted)
				}
			}
		}
		ready := func(row *fleet.HostAccess) bool {
			return row.Kind != fleet.WhoGroup && !strings.Contains(row.How, "after ")
		}
		compare(people, w.accepts, ready)

		for group := range w.groups {
			w.login("member-"+group, group, 0)
			people["member-"+group+"@corp"] = group + "@corp"
		}
		direct := func(row *fleet.HostAccess) bool {
			return !strings.Contains(row.How, "after approval") && row.Via != fleet.ViaLabels
		}
		compare(people, w.accepts, direct)

		compare(people, w.acceptsAfterRelabeling, func(row *fleet.HostAccess) bool { return !strings.Contains(row.How, "after approval") })

		// Leases are left out here, because their parents hold the same roles.
		for key, who := range people {
			for i := range 5 {
				if name := fmt.Sprintf("new-%x-%d", fleet.Sum([]byte(key)).String()[:8], i); !strings.HasPrefix(key, "new-") && w.askFor(key, fmt.Sprint("r", i), name) {
					people[name] = who
				}
			}
		}
		compare(people, w.accepts, func(row *fleet.HostAccess) bool {
			return row.Via != fleet.ViaLabels && (row.Lease == "" || !strings.Contains(row.How, "after approval"))
		})
	}
	for _, via := range []string{fleet.ViaKey, fleet.ViaLogin, fleet.ViaGroup, fleet.ViaLease, fleet.ViaApproval, fleet.ViaLabels} {
		if seen[via] == 0 {
			t.Errorf("no seed gave access through %s", via)
		}
	}
}

// Kim's personal account is in the group sudo, Lee's is after an approval, and Max's has no groups. The
// first two can be root, in a review of the present and in one of the past.
func TestPersonalAccountWithSudoCountsAsRoot(t *testing.T) {
	w := newWorld(t)
	personal := fleet.AccessRule{Operations: []string{policy.StartSession}, Accounts: []string{fleet.Personal}}
	sudo := personal
	sudo.Groups = []string{"sudo"}
	w.putRole("personal", personal)
	w.putRole("sudo", sudo)
	onRequest := fleet.AccessRole{Rules: []fleet.AccessRule{sudo}, Approvers: &fleet.Approvers{From: []string{"ada"}, Required: 1}}
	w.define(fleet.RoleType, "sudo-on-request", policy.Encode(&onRequest))
	w.addOperator("kim", "sudo")
	w.addOperator("lee", "personal", "sudo-on-request")
	w.addOperator("max", "personal")
	moment := w.wait(time.Hour)

	present := NewAccess(w.view(), engine.Input{Stamp: w.stamp()}).To(w.view().Node(nodeID("web")), "root")
	past, _, err := w.reviewPast(pastQuery{since: moment, until: w.now, hosts: []string{"web"}, account: "root"})
	testcheck.NoError(t, err)

	const want = "(root-key) ada kim lee"
	if namesIn(present) != want || namesIn(past) != want {
		t.Errorf("%q can be root, and %q could be; want %q", namesIn(present), namesIn(past), want)
	}
}

// Kim and Lee have personal accounts through their logins. A review of the account kim lists only
// her, also after her login has been deleted.
func TestReviewOfAPersonalAccount(t *testing.T) {
	w := newTeamWorld(t)
	w.putRole("web-shell", fleet.AccessRule{Operations: []string{policy.StartSession}, Accounts: []string{fleet.Personal}})
	w.login("kim", "team", 600)
	w.login("lee", "team", 600)
	kim, err := w.view().Principal("kim@corp", key("kim@corp").Public().ID())
	testcheck.NoError(t, err)
	txn := w.fsm.Store().Write()
	txn.PutPersonalAccount(&fleet.PersonalAccount{Owner: accountname.OwnerOf(kim), Name: "kim", UID: 1})
	txn.Commit()
	moment := w.wait(time.Minute)

	present := NewAccess(w.view(), engine.Input{Stamp: w.stamp()}).To(w.view().Node(nodeID("web")), "kim")
	w.wait(48 * time.Hour)
	w.addOperator("later", "viewer") // any entry prunes leases
	past, _, err := w.reviewPast(pastQuery{since: moment, until: moment.Add(time.Second), hosts: []string{"web"}, account: "kim"})

	testcheck.NoError(t, err)
	const want = "(root-key) ada kim@corp"
	if namesIn(present) != want || namesIn(past) != want {
		t.Errorf("%q can be kim, and %q could be; want %q", namesIn(present), namesIn(past), want)
	}
}

func namesIn(rows []fleet.HostAccess) string {
	var names []string
	for _, row := range rows {
		names = append(names, row.Who)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}
