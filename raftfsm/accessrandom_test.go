package raftfsm

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	doc "fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

var accessSeeds = flag.Uint64("access-seeds", 5, "number of random logs in TestValidSnapshotsAreAccepted")

// accessLog generates random entries for roles, leases and owners. Many are rejected.
type accessLog struct {
	*world
	*rand.Rand
	hosts, activations, commands, keys int

	operators, leases []string // principals, oldest first
}

func oneOf[T any](l *accessLog, choices ...T) T { return choices[l.IntN(len(choices))] }

// recent picks one of the last few numbers below n.
func (l *accessLog) recent(n, few int) int { return max(0, n-1-l.IntN(few)) }

func (l *accessLog) host() int { return l.recent(l.hosts, min(l.hosts, 6)) }

func (l *accessLog) labels() string {
	return oneOf(l, "role=web", "role=web", "role=db", "env=prod", "role=web env=prod", "rack=1", "rack=2")
}

func (l *accessLog) roles() []string {
	return oneOf(l, []string{"a"}, []string{"b"}, []string{"a", "b"}, []string{"a", "b"}, []string{"c"}, []string{"admin"})
}

func (l *accessLog) signer() string {
	switch n := l.IntN(10); {
	case n < 3 && len(l.leases) > 0:
		return l.leases[l.recent(len(l.leases), 2)]
	case n < 8:
		return l.operators[l.recent(len(l.operators), 3)]
	}
	return "ada"
}

func (l *accessLog) newKey(name string) string {
	l.keys++
	return fmt.Sprintf("%s%d#%d", name, l.IntN(4), l.keys)
}

func (l *accessLog) rules() []fleet.AccessRule {
	rules := []fleet.AccessRule{
		rule(l.labels(), hostOperations...), rule(l.labels(), hostOperations[l.IntN(3):]...), rule("", "CreateLease", "ActAs", policy.DefineWindow),
		{Operations: []string{"DefineParameter", "DefineGrant"}, Paths: []string{"/web"}},
	}
	rules[0].Voters = l.IntN(4) == 0
	if l.IntN(2) == 0 {
		rules = append(rules, rule("", policy.ChangeAccessLabels, "DefineRole", "PutOperator", "DeleteOperator", "RevokeLease", "PutTarget"))
	}
	return rules
}

func (l *accessLog) try(who string, body authority) bool { return l.apply(l.as(who, body)).Err == nil }

func (l *accessLog) changeAccess() {
	who, anyOperator := oneOf(l, "ada", "ada", l.signer()), l.operators[l.recent(len(l.operators), 3)]
	name, _ := nameAndKey(anyOperator)
	put := entry.PutOperatorV1{Roles: l.roles(), Until: oneOf(l, 0, 0, 0, l.now/second+7200)}
	if l.IntN(4) == 0 || l.fsm.Store().Features() < entry.Level5 {
		put.Roles, put.May = nil, append([]string{"CreateLease"}, hostOperations[l.IntN(3):]...)
	}
	switch l.IntN(10) {
	case 0, 1, 2:
		l.try(who, l.role(oneOf(l, "a", "b", "c"), l.rules()...))
	case 3:
		l.try(who, l.role(oneOf(l, "a", "b", "c")))
	case 4, 5:
		created := l.newKey("op")
		if name, put.PublicKey = nameAndKey(created); l.try(who, l.putOperator(name, put)) {
			l.operators = append(l.operators, created)
		}
	case 6:
		put.Service = true
		l.try(who, l.putOperator("bot", put))
	case 7:
		l.try(who, l.dismiss(oneOf(l, name, "bot")))
	default:
		l.try(who, l.putOperator(oneOf(l, name, name, "bot"), put))
	}
}

func (l *accessLog) changeLeases() {
	who := l.newKey("ci")
	if len(l.leases) > 0 && l.IntN(2) == 0 {
		if who = l.leases[l.recent(len(l.leases), 3)]; l.IntN(3) == 0 {
			l.try(oneOf(l, "ada", who), l.revoke(who))
			return
		}
	}
	parent, request := l.signer(), entry.CreateLeaseV1{Roles: l.roles()}
	_, k := principal(who)
	if old := l.fsm.Store().Lease(k.Public().ID()); old != nil {
		request.Roles = old.Roles
	}
	if request.Roles == nil || l.IntN(8) == 0 {
		request = entry.CreateLeaseV1{May: hostOperations}
	}
	if l.try(parent, l.leaseOf(who, oneOf[int64](l, 20, 7200, 7200, 50*24*3600), request)) {
		l.leases = append(l.leases, who)
	}
}

// changeLogins changes a provider, or logs a person in or out.
func (l *accessLog) changeLogins() {
	provider, who := oneOf(l, "corp", "ad"), fmt.Sprintf("p%d", l.IntN(2))
	l.keys++
	who = fmt.Sprintf("%s@%s#%d", who, provider, l.keys)
	switch n := l.IntN(10); {
	case n == 0:
		l.apply(oneOf(l, l.defineAs(fleet.ProviderType, provider, nil, nil), l.provider(provider, l.roles()...)))
	case n < 3 && len(l.leases) > 0:
		who = l.leases[l.recent(len(l.leases), 3)]
		l.try(oneOf(l, "ada", who, l.signer()), l.revokePerson(who))
	default:
		if l.fsm.Store().Newest(fleet.ProviderType, provider) == nil || n == 3 {
			l.apply(l.provider(provider, "a", "b", "c", "admin"))
			l.apply(l.holder("wes", "admin"))
		}
		if provider == "corp" && l.apply(l.login(who, l.roles()...)).Err == nil || provider == "ad" && l.try("wes", l.consoleLogin(who, nil, l.roles()...)) {
			l.leases = append(l.leases, who)
		}
	}
}

func (l *accessLog) changeHosts() {
	switch who := l.signer(); l.IntN(12) {
	case 0, 1:
		l.activations++
		l.try(who, l.activate(l.activations, l.labels()))
	case 2:
		l.activations++
		l.try(who, l.createReplacing(l.activations, l.host()))
	case 3, 4:
		if l.apply(l.join(1+l.recent(l.activations, 3), l.hosts)).Err == nil {
			l.hosts++
		}
	case 5:
		l.try(who, oneOf[authority](l, l.remove(l.host()), l.deactivate(l.activations)))
	case 6:
		l.try(who, l.rename(l.host(), fmt.Sprint("name", l.IntN(9))))
	case 7:
		l.try(who, l.unlabel(l.host(), oneOf(l, "role", "env", "rack")))
	default:
		l.try(who, l.label(l.host(), l.labels()))
	}
}

func (l *accessLog) work() {
	switch who, owner := l.signer(), oneOf(l, "", "bot"); l.IntN(10) {
	case 0:
		l.try(who, l.defineAs("Parameter", "/web/port", oneOf(l, nil, []byte("80"), []byte("81")), nil))
	case 1:
		l.try(who, l.defineAs(fleet.GrantType, "/web", []byte("x"), oneOf(l, nil, map[string]string{fleet.OwnerAttribute: "bot"})))
	case 2:
		l.try(who, oneOf[authority](l, l.target("web", nil), l.backups("nightly", func(r *entry.ScheduleBackupV1) { r.Owner = owner })))
	case 3, 4:
		l.try(who, l.cancel(1+l.recent(l.commands, 3), oneOf(l, nil, []fleet.NodeID{nodeID(l.host())})...))
	case 5:
		l.commands++
		l.try(who, l.sendTo(l.commands, l.host()))
	default:
		l.commands++
		l.try(who, l.send(l.commands, func(r *entry.SendCommandV1) {
			if v, err := l.fsm.Store().FindVersion("Parameter", "/web/port", ""); err == nil {
				value := string(l.fsm.Store().DefinedContent(v.Content))
				r.Parameters[doc.Stored], r.Uses = []string{"/web/port\n" + value}, []entry.UseV1{use("/web/port", value)}
				r.Uses[0].Version = v.N
			}
		}))
	}
}

// changeWindows changes, starts or stops a window or rollout.
func (l *accessLog) changeWindows() {
	who, name := oneOf(l, "ada", l.signer()), oneOf(l, "w1", "w2")
	tasks := func(w *fleet.Window) {
		w.Duration, w.Tasks[0].Canary, w.Tasks[0].MaxConcurrency = oneOf(l, "1m", "24h"), l.IntN(2), oneOf(l, "", "1")
		w.Tasks = append(w.Tasks, fleet.WindowTask{Name: "b", Priority: l.IntN(2), Script: "false", CutoffBehavior: fleet.CancelTask})
	}
	switch open := l.fsm.Store().OpenExecutions(); l.IntN(12) {
	case 0, 1, 2:
		l.try(who, l.defineAs(fleet.WindowType, name, windowContent(l.world, "rate(5 minutes)", tasks), oneOf(l, nil, nil, map[string]string{fleet.OwnerAttribute: "bot"})))
	case 3:
		l.try(who, oneOf(l, l.defineAs(fleet.WindowType, name, nil, nil), l.togglePause(name), l.freeze(10*time.Minute)))
	case 4, 5:
		l.try(l.signer(), oneOf(l, l.startRun(name), l.rollout(tasks)))
	case 6, 7:
		if len(open) > 0 {
			e := oneOf(l, open...)
			cancel := &entry.CancelCommand{Authority: l.authority(policy.CancelCommand, "", entry.CancelCommandV1{CommandId: fleet.DerivedID(e.ID, "a", "true")})}
			l.try(who, oneOf[authority](l, l.stopRun(e.ID), cancel))
		}
	case 8:
		l.now += 301 * second
	default:
		if len(open) > 0 {
			l.endSteps(oneOf(l, open...).ID)
		}
	}
}

// schedule does the leader's work. Apply must accept whatever the voters derive.
func (l *accessLog) schedule() {
	for _, e := range l.fsm.Store().OpenExecutions() {
		if next := l.derived(e.ID, ""); next != nil {
			l.must(next)
		}
	}
	if next := l.derived("", oneOf(l, "w1", "w2")); next != nil {
		l.must(next)
	}
}

func (l *accessLog) next() {
	if l.fsm.Store().Features() >= entry.Level5 && l.IntN(4) == 0 {
		l.changeWindows()
		l.schedule()
	}
	l.now += oneOf[int64](l, 0, 0, 0, -1, 1, 5) * second
	switch n := l.IntN(100); {
	case n < 2:
		for _, c := range l.fsm.Store().OpenCommands() {
			l.apply(&entry.Expire{Stamp: l.now + 1000*second, Command: c.ID, Attempt: 1})
		}
		l.now += 1000 * second
		l.wait(oneOf(l, 0, time.Hour, 25*time.Hour, entry.KeptFor))
	case n < 3:
		l.apply(&entry.Trust{Stamp: l.now, Trust: trustJSON(l.tb, rootKey, l.fsm.Store().Trust().Version+1, 0, oneOf(l, 1, 3))})
	case n < 16:
		l.changeAccess()
	case n < 26:
		l.changeLeases()
	case n < 33:
		l.changeLogins()
	case n < 70:
		l.changeHosts()
	default:
		l.work()
	}
}

// A voter that rejects a valid snapshot cannot catch up or restart.
func TestValidSnapshotsAreAccepted(t *testing.T) {
	accepted := map[entry.Kind]int{} // stored requests of role holders and leases
	runs, ofLogins := map[fleet.ExecutionStatus]int{}, map[string]int{}
	seeds := testcheck.Size(1, *accessSeeds)

	for seed := range seeds {
		l := &accessLog{world: newWorld(t), Rand: rand.New(rand.NewPCG(seed, 2)), hosts: 5, activations: 1, operators: []string{"op0"}}
		l.quick = true
		l.must(&entry.Features{Stamp: l.now, Level: 4})
		l.must(l.activate(1, l.labels()))
		for host := 1; host < l.hosts; host++ {
			l.must(l.join(1, host))
		}

		// The feature level rises at a random step, which enables roles.
		raise := l.IntN(40)
		for i := range 300 {
			if i == raise {
				l.level()
				l.apply(l.role("a", l.rules()...))
				l.apply(l.role("b", l.rules()...))
				l.apply(l.holder("op0", "a", "b"))
			}
			l.next()

			// Now and then, restore into an empty replica, an arbitrary older one and a recent one.
			if l.IntN(75) > 0 && i < 299 {
				continue
			}
			for _, e := range l.fsm.Store().Executions() {
				runs[e.Status]++
			}
			snapshot, hash := snapshotOf(t, l.fsm), l.fsm.Hash()
			for n, f := range []*FSM{New(fleetID), l.replicaAt(l.IntN(len(l.log))), l.replicaAt(l.recent(len(l.log)+1, 40))} {
				if err := restoreInto(f, snapshot); err != nil || f.Hash() != hash {
					t.Fatalf("seed %d, step %d, replica %d: the restored state differs: %v", seed, i, n, err)
				}
				if n == 0 {
					l.fsm.store.Store(f.Store()) // the log continues on the restored state
				}
			}
		}

		if l.replicaAt(len(l.log)).Hash() != l.fsm.Hash() {
			t.Fatalf("seed %d: a replica that never restored has a different state", seed)
		}
		mustRoundTrip(t, l.fsm)

		for _, row := range l.fsm.Store().Requests() {
			if row.Proof == nil {
				continue
			}
			p := proofOf(t, row.Proof)
			if by, err := l.fsm.Store().PrincipalAt(p.Operator, p.Key, row.Stamp); err == nil && by.Limited() {
				accepted[row.Kind]++
				if by.Login != nil {
					ofLogins[by.Login.Provider]++
				}
			}
		}
	}

	// Together, the logs must have covered the cases that are hard to verify.
	t.Log("stored requests of role holders:", accepted, "of logins:", ofLogins, "executions:", runs)
	if testing.Short() {
		return // a single log does not cover every case
	}
	if len(ofLogins) < 2 {
		t.Errorf("got requests of logins from %v, want both OIDC and LDAP", ofLogins)
	}
	if runs[fleet.ExecutionFailed] == 0 || runs[fleet.ExecutionInProgress] == 0 || runs[fleet.ExecutionCancelled] == 0 {
		t.Errorf("got the executions %v, want failed, running and cancelled ones", runs)
	}
	for _, kind := range []entry.Kind{entry.KindSendCommand, entry.KindAddTags, entry.KindCreateActivation, entry.KindSignal} {
		if accepted[kind] == 0 {
			t.Errorf("no log has a %s by a role holder", kind)
		}
	}
}
