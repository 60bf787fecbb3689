package engine

import (
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

const balancerDocument = `{"schemaVersion": "2.2", "mainSteps": [{"action": "fleet:file", "name": "f",
	"inputs": {"path": "/f", "template": true, "content": "{{ range hosts \"role\" }}{{ .Name }}{{ end }}"}}]}`

// The hooks of an association are scripts. They reach the hosts in rollouts and in jobs, and need the
// permission to run any script.
func TestHooks(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"commands and jobs carry them": func(w *world) {
			w.associate("ada", desired{Before: "leave the pool"})
			w.wantParameters(document.Hooks, "leave the pool")

			w.succeed()
			if c := w.command(); c.MaxErrors != "0" || float64(c.ExecutionSeconds) < association.HookTime.Seconds() {
				w.t.Errorf("got MaxErrors %s and a timeout of %d s, want 0 and at least %s", c.MaxErrors, c.ExecutionSeconds, association.HookTime)
			}

			w.succeed()
			if job := w.job("a"); !strings.Contains(job, "leave the pool") {
				w.t.Errorf("got the job %s, want it to have the hook", job)
			}
		},
		"a role for one document does not allow them": func(w *world) {
			w.define("ada", "Document", "balancer", balancerDocument)
			only := fleet.DocumentRule{Name: "balancer", SHA256: []string{fleet.Sum([]byte(balancerDocument)).String()}}
			w.role("balancer", fleet.AccessRole{Rules: []fleet.AccessRule{
				{Operations: []string{policy.SendCommand}, Documents: []fleet.DocumentRule{only}},
			}})
			w.operator("wes", "balancer")
			owner := w.view().Owner("wes", w.stamp())

			a := complete(desired{Document: "balancer", FollowDocuments: true})
			testcheck.NoError(w.t, CheckAssociation(w.view(), a, owner))
			a.Health = "true"
			testcheck.Error(w.t, CheckAssociation(w.view(), a, owner), fleet.Denied, "any script")
		},
	})
}

// wantListed checks the hosts that the templates in the job of host a list.
func (w *world) wantListed(want string) {
	w.t.Helper()
	list, jobs := w.list("a")
	job, err := association.ParseJob(jobs[list.Find("s").Job])
	testcheck.NoError(w.t, err)

	var listed []string
	for _, group := range job.Groups {
		for _, member := range group.Members {
			listed = append(listed, member.Name+member.Address)
		}
	}
	if got := strings.Join(listed, " "); got != want {
		w.t.Errorf("the job lists %q, want %q", got, want)
	}
}

// A job carries the current hosts that its templates list, as far as its owner may see them.
func TestJobsListHosts(t *testing.T) {
	rollOut := func(w *world, owner string) {
		w.define("ada", "Document", "balancer", balancerDocument)
		w.associate(owner, desired{Document: "balancer", FollowDocuments: true})
		w.pass()
	}

	scenarios(t, map[string]func(*world){
		"as they join and leave": func(w *world) {
			rollOut(w, "ada")
			w.wantListed("a192.0.2.0 b192.0.2.0 c192.0.2.0")

			w.host("v", "role", "web")
			w.removeHost("b", "")
			w.wantListed("a192.0.2.0 c192.0.2.0 v10.0.0.1")
		},
		"within the owner's role": func(w *world) {
			w.role("web", fleet.AccessRole{Rules: []fleet.AccessRule{
				{Operations: []string{policy.SendCommand}, Labels: map[string]string{"role": "web"}},
			}})
			w.operator("wes", "web")
			rollOut(w, "wes")
			w.wantListed("a192.0.2.0 b192.0.2.0")
		},
	})
}

// The fleet has the voters b, c and v. Its only other host, a, is off.
func TestVotersReplaceOfflineCanaries(t *testing.T) {
	change := func(w *world, offline string, a desired) {
		trust := *w.view().Trust()
		for _, name := range []string{"b", "c"} {
			trust.Voters = append(trust.Voters, identity.TrustVoter{Node: nodeID(name), Key: key(name).Public()})
		}
		w.write(func(txn *state.Txn) { txn.PutTrust(&trust) })
		w.offline = offline
		w.associate("ada", a)
	}

	scenarios(t, map[string]func(*world){
		"two voters, one at a time": func(w *world) {
			change(w, "a", desired{})
			testcheck.NoError(w.t, w.obstacle)
			w.want("InProgress: apply[bc] InProgress")
			if c := w.command(); c.MaxConcurrency != "1" || c.MaxErrors != "0" {
				w.t.Errorf("got MaxConcurrency %s and MaxErrors %s, want 1 and 0", c.MaxConcurrency, c.MaxErrors)
			}
			w.pass()
			w.wantKept(allKeep1)
		},
		"never one voter alone": func(w *world) {
			change(w, "abc", desired{})
			testcheck.Error(w.t, w.obstacle, fleet.Unavailable, "offline")
		},
		"not for a named canary": func(w *world) {
			change(w, "a", desired{CanaryHosts: new(named("a"))})
			testcheck.Error(w.t, w.obstacle, fleet.Unavailable, "offline")
		},
	})
}
