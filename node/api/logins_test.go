package api

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// addDirectory stores the provider ad, whose console is f's operator.
func (f *fixture) addDirectory() {
	f.write(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 1); txn.SetStamp(1) })
	f.define(fleet.ProviderType, "ad", fmt.Appendf(nil, `{"LDAP":{"Consoles":[%q]},"Groups":[{"Group":"viewer","Roles":["viewer"]},{"Group":"admin","Roles":["admin"]}]}`, f.cred.Operator))
}

// addLogin logs a user of ad in for an hour.
func (f *fixture) addLogin(user, role string, created int64) *fixture {
	l := f.as(fleet.OperatorName(user + "@ad"))
	f.write(func(txn *state.Txn) {
		txn.PutLease(&state.Lease{
			Name: l.cred.Operator, Key: l.key(), Roles: []string{role}, Stamp: entry.MaxStamp, Created: created, Until: f.clock().Add(time.Hour).UnixNano(),
			Parent: f.cred.Operator, ParentKey: f.key().ID(), Login: &fleet.Login{Provider: "ad", Issuer: "ldap:ad", Subject: user, User: user, Groups: []string{role}},
		})
	})
	return l
}

func TestPeopleLeaveConnectionsToOperators(t *testing.T) {
	f := newFixture(t, func(cfg *Config) { cfg.MaxConns = 8 })
	f.addDirectory()
	for i := range 6 {
		f.addLogin(fmt.Sprint("user", i), "viewer", 1).client()
	}
	_, err := f.addLogin("late", "viewer", 1).open()
	testcheck.Error(t, err, fleet.Throttled, "logins have reached the limit of 6 connections")
	testcheck.NoError(t, f.client().Call(t.Context(), "GetCallerIdentity", nil, nil))
}

func TestAccessCheckOfOwnNameUsesOwnLogin(t *testing.T) {
	f := newFixture(t)
	f.addDirectory()
	older := f.addLogin("alice", "viewer", 1)
	f.addLogin("alice", "admin", 2)
	got := ask[fleet.CheckAccessResult](t, older.client(), "CheckAccess", fleet.CheckAccessRequest{Operator: "alice@ad", Operation: "Read"})
	if !got.Allowed || got.Role != "viewer" {
		t.Errorf("got %+v", got)
	}
}

func TestPersonSeesWhatEarlierLoginsStarted(t *testing.T) {
	f := newFixture(t)
	f.addDirectory()
	first := epoch.Add(-time.Hour).UnixNano()
	f.addLogin("alice", "viewer", first)
	by, err := f.store.Principal("alice@ad", f.addLogin("alice", "viewer", epoch.UnixNano()).key().ID())
	testcheck.NoError(t, err)
	s := &scope.Scope{Store: f.store, By: by}
	for at, want := range map[int64]bool{first + int64(time.Second): true, first - int64(time.Second): false} { // the earlier time may belong to another person with the same name
		sent := s.Sent(&fleet.Command{Operator: "alice@ad", Execution: uuid(1), Created: at})
		if noted := s.IsCaller("alice@ad", time.Unix(0, at).UTC().Format(fleet.AuditTimeLayout)); sent != want || noted != want {
			t.Errorf("the command is theirs: %v, the event: %v; want %v", sent, noted, want)
		}
	}
}

func TestExpiredApprovedLeaseSaysToAskAgain(t *testing.T) {
	f := newFixture(t)
	f.addDirectory()
	jit := f.addLogin("alice", "viewer", 1).addLease("jit", -time.Minute, "viewer")
	f.write(func(txn *state.Txn) {
		l := *txn.Lease(jit.key().ID())
		l.Execution = uuid(1)
		txn.PutLease(&l)
	})
	_, err := NewServer(Config{Now: f.clock, Logger: discard()}).principal(f.store, apicall.Caller{Operator: "jit", Key: jit.key().ID(), Person: true})
	if want := "ask again with your own credential: fleet access request viewer --until 1h --reason TEXT"; fleet.HintOf(err) != want {
		t.Errorf("got %v, with the hint %q", err, fleet.HintOf(err))
	}
}

func TestProviderDependsOnItsConsole(t *testing.T) {
	f := newFixture(t)
	portal := f.addOperator("portal", "viewer")
	f.addDirectory()
	f.define(fleet.ProviderType, "people", []byte(`{"LDAP":{"Consoles":["portal"]},"Groups":[{"Group":"ops","Roles":["viewer"]}]}`))
	f.addLogin("alice", "viewer", 1)
	f.addLogin("alice", "viewer", 2)
	for req, want := range map[*fleet.DescribeDependentsRequest][]fleet.Dependent{
		{Name: string(f.cred.Operator)}:                {{Type: "login", Name: "alice@ad"}, {Type: "identity provider", Name: "ad"}},
		{Name: string(portal.cred.Operator)}:           {{Type: "identity provider", Name: "people"}},
		{Stopped: true, Name: string(f.cred.Operator)}: {},
		{Stopped: true, Roles: []string{"viewer"}}:     {{Type: "identity provider", Name: "people", Reason: `operator "portal", the console, lacks CreateLease`}},
	} {
		if got := ask[fleet.DescribeDependentsResult](t, f.client(), "DescribeDependents", req).Dependents; !slices.Equal(got, want) {
			t.Errorf("%+v: got %+v, want %+v", *req, got, want)
		}
	}
}
