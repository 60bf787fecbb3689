package raftfsm

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func personalRule(labels string, groups ...string) fleet.AccessRule {
	r := rule(labels, "StartSession")
	r.Accounts = []string{fleet.Personal}
	r.Groups = groups
	return r
}

func (w *world) personalSession(host int) *entry.SendCommand {
	return w.session(host, fleet.Personal, builtInContent(entry.SessionDocument))
}

func (w *world) openPersonal(who string, host int) *fleet.Command {
	w.tb.Helper()
	return w.allow(who, w.personalSession(host)).(*fleet.Command)
}

// A person keeps one account across logins and hosts. A namesake, from another provider or a later
// time, gets another name and UID, and a lease gets no account.
func TestPersonalAccountsAreNotShared(t *testing.T) {
	w := withProviders(t)
	w.must(w.login("dev@corp", "web"))
	w.must(w.login("dev@corp#again", "web"))
	w.allow("wes", w.consoleLogin("dev@ad", nil, "web"))
	first := w.openPersonal("dev@corp", webHost).Personal.Account
	if again := w.openPersonal("dev@corp#again", otherWebHost).Personal.Account; first.Name != "dev" || again != first {
		t.Errorf("two logins of one person got %v and %v, want the same account, dev", first, again)
	}
	if other := w.openPersonal("dev@ad", webHost).Personal.Account; other.Name != "dev-ad" || other.UID == first.UID {
		t.Errorf("dev@corp got %v and dev@ad %v, want dev-ad with another UID", first, other)
	}

	leaver := w.openPersonal("dee", dbHost).Personal.Account
	w.must(w.dismiss("dee"))
	w.now += second
	w.must(w.holder("dee#new", "db"))
	if joiner := w.openPersonal("dee#new", dbHost).Personal.Account; joiner.Name == leaver.Name || joiner.UID == leaver.UID {
		t.Errorf("the first dee got %v and the second %v, want another name and UID", leaver, joiner)
	}

	w.allow("wes", w.lease("ci", 60, "web"))
	w.deny("ci", w.personalSession(webHost), "is not a person")
	w.mustRestore()

	w.approve("elevated", "dev@corp", 60, "web")
	if approved := w.openPersonal("elevated", webHost).Personal.Account; approved != first {
		t.Errorf("temporary access got %v, want the requester's %v", approved, first)
	}
}

func TestPersonalGroupsFollowTheHost(t *testing.T) {
	w := teams(t)
	w.grant("sam", personalRule("role=web", "sudo"), personalRule("", "adm"))
	for host, want := range map[int][]string{webHost: {"adm", "sudo"}, dbHost: {"adm"}, voterHost: {"adm"}} {
		if got := w.openPersonal("sam", host).Personal.Groups; !slices.Equal(got, want) {
			t.Errorf("host %d: got the groups %v, want %v", host, got, want)
		}
	}

	w.deny("sam", w.session(webHost, "", builtInContent(entry.SessionDocument)), "only as +personal")
	w.deny("wes", w.session(webHost, fleet.Personal, document), "only in a session")
	w.mustRestore()
}

func TestGrantingGroups(t *testing.T) {
	w := teams(t)
	delegate := rule("", "DefineRole", "PutOperator")
	w.grant("lead", personalRule("role=web", "adm"), delegate)
	w.grant("boss", rule("role=web", "StartSession"), delegate)

	w.allow("lead", w.role("logs", personalRule("role=web", "adm")))
	w.deny("lead", w.role("logs", personalRule("role=web", "adm", "sudo")), "in the groups adm and sudo")
	w.allow("boss", w.role("sudoers", personalRule("role=web", "sudo")))
	w.deny("boss", w.role("sudoers", personalRule("role=db", "sudo")), "role=db")
	w.deny("lead", w.holder("friend", "sudoers"), "in the groups sudo")

	tunnel := personalRule("role=web", "sudo")
	tunnel.Tunnels = []string{"localhost:80"}
	w.reject(w.role("bad", tunnel), "cannot have Groups")
	w.reject(w.role("bad", personalRule("role=web", "0")), "the name of a group")
}

func TestPersonalAccountsNeedTheirLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level6})
	w.reject(w.role("sudoers", personalRule("", "sudo")), "require release 0.5.0")
	if c := w.must(w.personalSession(voterHost)).(*fleet.Command); c.Personal != nil {
		t.Errorf("feature level 6 allocated %v, want no account", c.Personal)
	}
}

func TestForgedAccountGrant(t *testing.T) {
	forgeries := map[string]func(*fleet.AccountGrant){
		"group": func(g *fleet.AccountGrant) { g.Groups = []string{"sudo"} },
		"name":  func(g *fleet.AccountGrant) { g.Account.Name = "wes" },
	}
	for name, forge := range forgeries {
		w := teams(t)
		w.grant("sam", personalRule("role=web", "adm"))
		c := *w.openPersonal("sam", webHost)
		testcheck.NoError(t, restoreInto(w.replicaAt(len(w.log)), snapshotOf(t, w.fsm)))

		c.Personal = new(*c.Personal)
		forge(c.Personal)
		w.tamper(func(s *step) { s.PutCommand(&c) })
		for _, applied := range []int{0, len(w.log)} {
			err := restoreInto(w.replicaAt(applied), snapshotOf(t, w.fsm))
			if err == nil || !strings.Contains(err.Error(), string(c.ID)) {
				t.Errorf("forged %s, replica at entry %d: got %v, want an error that names command %s", name, applied, err, c.ID)
			}
		}
	}
}
