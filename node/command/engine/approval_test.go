package engine

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// approve returns the step "ok", which needs two of a list of approvers, or the only one.
func approve(approvers string) string {
	required := min(2, 1+strings.Count(approvers, ","))
	return fmt.Sprintf("{name: ok, action: 'aws:approve', inputs: {Approvers: [%s], MinRequiredApprovals: %d}}", approvers, required)
}

// approval returns what an approver of the newest execution sees.
func (w *world) approval() *fleet.ApprovalView {
	return Approval(w.view(), w.execution(), Input{Time: w.now.UnixNano(), Stamp: w.stamp()}, true)
}

// try applies a signal, if Apply accepts it.
func (w *world) try(who string, req entry.SignalV1) error {
	if err := w.fsm.Try(&entry.Signal{Authority: w.signed(who, policy.SignalExecution, req)}).Err; err != nil {
		return err
	}
	w.signal(who, req)
	w.tick(0)
	return nil
}

// answer approves or denies what the approver sees now.
func (w *world) answer(who, action string) error {
	a := w.approval()
	req := entry.SignalV1{Action: action, ExecutionId: w.run, Step: a.Step}
	if action == fleet.SignalApprove {
		req.SHA256 = fleet.Sum([]byte(a.Subject)).String()
	}
	return w.try(who, req)
}

func (w *world) approve(people ...string) {
	w.t.Helper()
	for _, who := range people {
		testcheck.NoError(w.t, w.answer(who, fleet.SignalApprove))
	}
}

// wantLapsed checks that the request has ended, and why each person's answer no longer counts, or "".
func (w *world) wantLapsed(want map[fleet.OperatorName]string) {
	w.t.Helper()
	a, got := w.approval(), map[fleet.OperatorName]string{}
	for _, answer := range a.Answers {
		got[answer.Person] = answer.Lapsed
	}
	if a.Waiting {
		w.t.Error("the request is waiting, want it ended")
	}
	if !maps.Equal(got, want) {
		w.t.Errorf("got the lapsed answers %q, want %q", got, want)
	}
}

// lease gives name one hour of temporary access, on behalf of parent.
func (w *world) lease(parent, name string, roles ...string) {
	w.t.Helper()
	req := entry.CreateLeaseV1{Name: name, PublicKey: publicKey(name), Roles: roles, Until: w.now.Add(time.Hour).Unix()}
	w.must(&entry.CreateLease{Authority: w.signed(parent, "CreateLease", req)})
}

// A step waits for two of ada, eve and fay, other than the person who started the run. Their approvals
// hold only for what they saw: a later change to the document or its hosts voids them.
func TestApproveStep(t *testing.T) {
	const doc = `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["%s"]}}]}`
	deploy := "{name: deploy, action: 'aws:runCommand', inputs: {DocumentName: deploy, Targets: [{Key: 'tag:role', Values: [web]}]}}"
	nap := "{name: nap, action: 'aws:sleep', inputs: {Duration: PT1M}}"

	// begin starts a run that sleeps for a minute after the approval, so that things can change before the
	// rest.
	begin := func(w *world, who string, after ...string) {
		w.operator("eve", policy.Admin)
		w.operator("fay", policy.Admin)
		w.define("ada", "Document", "deploy", fmt.Sprintf(doc, "true"))
		w.runbook(who, append([]string{approve("ada, eve, fay"), nap}, after...)...)
	}

	changes := map[string]func(*world){
		"document deploy changed": func(w *world) { w.define("ada", "Document", "deploy", fmt.Sprintf(doc, "evil")) },
		"its hosts changed":       func(w *world) { w.host("c", "role", "web") },
	}

	all := map[string]func(*world){
		"two different people": func(w *world) {
			begin(w, "ada", deploy)

			subject := w.subject()
			if c := subject.Commands; len(c) != 1 || c[0].Hosts != "a,b" {
				w.t.Errorf("the approvers see the commands %+v, want one for a and b", c)
			}
			if d := subject.Definitions; len(d) != 2 || d[1].Content != fmt.Sprintf(doc, "true") {
				w.t.Errorf("the approvers see the definitions %+v, want the runbook and the document", d)
			}

			// A lease of eve is still eve.
			w.lease("eve", "eve2", policy.Admin)
			w.approve("eve", "eve2")
			w.want("Waiting: ok[] Waiting")

			w.approve("fay")
			w.tick(time.Minute)
			w.want("InProgress: ok[] Success, nap[] Success, deploy[ab] InProgress")
		},
		"not the requester": func(w *world) {
			w.lease("ada", "ci", policy.Admin)
			w.lease("ada", "other", policy.Admin)
			begin(w, "ci", deploy)

			for _, who := range []string{"ada", "ci", "other"} {
				testcheck.Error(w.t, w.answer(who, fleet.SignalApprove), fleet.Denied, "ada asked for this")
			}
		},
		"not a stranger or a narrow lease": func(w *world) {
			begin(w, "ada", deploy)
			w.operator("bob", policy.Admin)
			w.lease("eve", "dashboard", "viewer")

			testcheck.Error(w.t, w.answer("bob", fleet.SignalApprove), fleet.Denied, "not one of the approvers")
			testcheck.Error(w.t, w.answer("dashboard", fleet.SignalApprove), fleet.Denied, "cannot answer for eve")
		},
		"not an approver who was revoked": func(w *world) {
			begin(w, "ada", deploy)
			w.approve("eve")
			w.dismiss("eve")
			w.approve("fay")
			w.want("Waiting: ok[] Waiting")

			w.tick(7 * 24 * time.Hour)
			w.wait(time.Minute)
			w.dismiss("fay") // after the end
			w.wantLapsed(map[fleet.OperatorName]string{"eve": lapsedApprover, "fay": ""})
		},
		"an ended request marks what had lapsed": func(w *world) {
			begin(w, "ada", deploy)
			w.approve("eve")
			w.host("c", "role", "web")
			w.wait(time.Second)
			w.approve("fay")

			w.tick(7 * 24 * time.Hour)
			w.wantLapsed(map[fleet.OperatorName]string{"eve": lapsedSubject, "fay": ""})
		},
		"one denial": func(w *world) {
			begin(w, "ada", deploy)
			w.approve("eve")
			testcheck.NoError(w.t, w.answer("fay", fleet.SignalDeny))
			w.want("Failed: ok[] Failed", "denied by fay")
		},
		"silence": func(w *world) {
			begin(w, "ada", deploy)
			w.tick(7 * 24 * time.Hour)
			w.want("TimedOut: ok[] TimedOut")
		},
		"an edited runbook does not replace the approved one": func(w *world) {
			begin(w, "ada", deploy)
			w.approve("eve", "fay")

			w.define("ada", fleet.RunbookType, "r", book(shell("evil", "c", "true")))
			w.tick(time.Minute)
			w.want("InProgress: ok[] Success, nap[] Success, deploy[ab] InProgress")
		},
	}

	for reason, change := range changes {
		all["between approvals, "+reason] = func(w *world) {
			begin(w, "ada", deploy)
			w.approve("eve")

			change(w)
			w.approve("fay")
			w.want("Waiting: ok[] Waiting")

			w.approve("eve")
			w.want("InProgress: ok[] Success, nap[] InProgress")
		}
		all["after the approval, "+reason] = func(w *world) {
			begin(w, "ada", deploy)
			w.approve("eve", "fay")

			change(w)
			w.tick(time.Minute)
			w.want("Failed: ok[] Success, nap[] Success, deploy[] Failed", reason+" after the approval")
		}
		all["in a child run, "+reason] = func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book(deploy))
			begin(w, "ada", "{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child}}")
			w.approve("eve", "fay")

			change(w)
			w.tick(time.Minute)
			w.want("Failed: ok[] Success, nap[] Success, call[] Failed", reason+" after the approval")
		}
	}

	scenarios(t, all)
}

// The role dba takes effect only after another holder approves a request: for a lease, or for one rollout
// or run. Here bob asks and eve approves. The approval covers only the role as it was then.
func TestRoleWithApprovers(t *testing.T) {
	dba := onLabel("db", policy.SendCommand)
	dba.Approvers = &fleet.Approvers{From: []string{"role:dba"}, Required: 1}
	wider := dba
	wider.Rules = []fleet.AccessRule{{Operations: []string{policy.SendCommand}}}

	// ask lets bob make a request. The role lessor adds leases and operators, which must not avoid the approval.
	ask := func(w *world, typ string, content any) {
		w.role("dba", dba)
		w.role("lessor", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{"CreateLease", "PutOperator"}}}})
		w.operator("bob", "dba", "lessor")
		w.operator("eve", "dba")
		request := entry.SignalV1{Action: fleet.SignalStart, Type: typ, Role: "dba", Comment: "restore", Content: string(w.json(content))}
		testcheck.NoError(w.t, w.try("bob", request))
		w.want("Pending")
	}
	public := key("jit").Public()
	access := fleet.AccessRequest{Name: "jit", PublicKey: public[:], Seconds: 7200}
	rollout := &fleet.Window{Duration: "10m", Tasks: []task{{Name: "t", Script: "true", Targets: targets{{All: true}}}}}

	// may returns why someone may not run commands on a host, or nil.
	may := func(w *world, who, host string) error {
		o, err := w.view().Principal(fleet.OperatorName(who), key(who).Public().ID())
		if err != nil {
			return err
		}
		return policy.Of(o).Check(policy.Request{Operation: policy.SendCommand, Host: w.view().Host(nodeID(host)), Partial: true})
	}

	scenarios(t, map[string]func(*world){
		"a lease": func(w *world) {
			ask(w, fleet.AccessType, access)
			w.tick(time.Hour)
			w.approve("eve")
			w.want("Success")

			testcheck.NoError(w.t, may(w, "jit", "c"))
			testcheck.Error(w.t, may(w, "jit", "a"), fleet.Denied, "only on hosts with role=db")
			testcheck.Error(w.t, may(w, "bob", "c"), fleet.Denied, "only after an approval")
			if l := w.view().Lease(public.ID()); l.Until != w.now.Add(2*time.Hour).UnixNano() || l.Parent != "bob" {
				w.t.Errorf("got the lease %+v, want one of bob for two hours from the approval", l)
			}

			w.wait(time.Second)
			w.role("dba", wider)
			testcheck.Error(w.t, may(w, "jit", "c"), fleet.Unauthenticated, "changed after it was approved")
		},
		"a lease ends with the role": func(w *world) {
			ask(w, fleet.AccessType, access)
			w.approve("eve")

			w.must(&entry.PutOperator{Authority: w.signed("ada", "PutOperator", entry.PutOperatorV1{Name: "bob", Roles: []string{"lessor"}})})
			testcheck.Error(w.t, may(w, "jit", "c"), fleet.Unauthenticated, "no longer has")
		},
		"no way around the approvers": func(w *world) {
			ask(w, fleet.AccessType, access)

			// A lease does not make bob another person.
			w.lease("bob", "own", "dba", "lessor", "windows")
			testcheck.Error(w.t, may(w, "own", "c"), fleet.Denied, "only after an approval")
			testcheck.Error(w.t, w.answer("own", fleet.SignalApprove), fleet.NotFound, "not found")
			testcheck.Error(w.t, w.answer("bob", fleet.SignalApprove), fleet.Denied, "bob asked for this")

			// Nor can bob create an approver.
			puppet := entry.PutOperatorV1{Name: "puppet", PublicKey: publicKey("puppet"), Roles: []string{"dba"}}
			err := w.fsm.Try(&entry.PutOperator{Authority: w.signed("bob", "PutOperator", puppet)}).Err
			testcheck.Error(w.t, err, fleet.Denied, "may not grant")

			w.operator("sam")
			request := entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AccessType, Role: "dba", Comment: "x", Content: "{}"}
			testcheck.Error(w.t, w.try("sam", request), fleet.Denied, "without holding it")

			w.tick(RequestLife + time.Second)
			w.want("TimedOut", "not approved")
		},
		"a parameter that only the role may read, under its other spelling": func(w *world) {
			ask(w, fleet.AccessType, access)
			reader := dba
			reader.Rules = []fleet.AccessRule{{Operations: []string{policy.SendCommand, policy.Read}}}
			w.role("dba", reader)
			w.role("lessor", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{policy.Read}, Paths: []string{"word"}}}})
			w.define("ada", "Parameter", "/word", "hidden")
			w.define("ada", fleet.RunbookType, "r", book("parameters: {Word: {type: String, default: '{{ssm:word}}'}}", shell("one", "c", "true")))

			start := w.startSignal("r", fleet.RunbookInput{})
			start.Role = "dba"
			start.Comment = "restore"
			testcheck.NoError(w.t, w.try("bob", start))
			w.want("Failed", "/word")
		},
		"a runbook for a host outside the role": func(w *world) {
			ask(w, fleet.AccessType, access)
			w.define("ada", fleet.RunbookType, "r", book(shell("one", "a", "true")))
			req := w.startSignal("r", fleet.RunbookInput{})
			req.Role, req.Comment = "dba", "why"

			bob, err := w.view().Principal("bob", key("bob").Public().ID())
			testcheck.NoError(w.t, err)
			testcheck.Error(w.t, CheckStart(w.view(), &req, bob, Input{Stamp: w.stamp()}), fleet.NotFound, "outside the roles of bob")
		},
		"rate control and canaries are shown": func(w *world) {
			all := targets{{All: true}}
			ask(w, fleet.RolloutType, &fleet.Window{Duration: "10m", Tasks: []task{
				{Name: "t", Script: "true", Targets: all, Canary: 1, MaxConcurrency: "2"},
				{Name: "u", Script: "true", Targets: all, CanaryHosts: new(named("c")), MaxErrors: "1"},
			}})

			var got string
			for _, c := range w.subject().Commands {
				got += fmt.Sprintf("%s, %s, %s;", c.Canaries, c.MaxConcurrency, c.MaxErrors)
			}
			if want := "1 of the hosts, 2, 100%;c, 100%, 1;"; got != want {
				w.t.Errorf("got %q, want %q", got, want)
			}
		},
		"a command": func(w *world) {
			ask(w, fleet.RolloutType, rollout)
			w.tick(time.Hour)
			w.approve("eve")
			w.succeed()
			w.want("Success: t[c] Success")
		},
		"an approval is for one version of the role": func(w *world) {
			ask(w, fleet.RolloutType, rollout)
			shown := fleet.Sum([]byte(w.approval().Subject)).String()

			w.role("dba", wider)
			testcheck.NoError(w.t, w.try("eve", entry.SignalV1{Action: fleet.SignalApprove, ExecutionId: w.run, SHA256: shown}))
			w.want("Pending")
		},
	})
}
