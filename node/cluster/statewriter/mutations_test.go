package statewriter

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/warning"
	"fleet/node/spec/window"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func removeLabel(by, host, key string) request {
	return call(by, ops.RemoveTagsFromResource.Name, entry.RemoveTagsFromResourceV1{
		ResourceType: "ManagedInstance", ResourceId: string(idOf(host)), TagKeys: []string{key},
	})
}

// silenceFor returns the request to silence a warning about a host.
func silenceFor(host string, d time.Duration) request {
	until := fleet.InstantOf(time.Now().Add(d).UnixNano())
	return call("ada", ops.SilenceWarning.Name, fleet.Silence{Code: warning.DiskFull.Code, Subject: host, Until: until, Reason: "known"})
}

// These handlers only pass a request on. Each commits the entry of its own operation, and a request with an
// unknown field never reaches the log.
func TestPlainMutations(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		store := l.cfg.FSM.Store()
		token := l.newActivation(entry.CreateActivationV1{})
		lease := entry.CreateLeaseV1{Name: "ci", PublicKey: publicKeyOf("ci"), May: []string{"*"}, Until: time.Now().Add(time.Hour).Unix()}
		leaseWorks := func() bool {
			_, err := store.Principal("ci", keyOf("ci").Public().ID())
			return err == nil
		}
		gossipKey := store.GossipKeys().Newest().N
		var sent ssm.SendCommandResult
		l.mustAnswer(sendBuiltin("ada", "web1", "AWS-RunShellScript", map[string][]string{"commands": {"true"}}), &sent)

		for _, tc := range []struct {
			operation string
			body      any
			applied   func() bool
		}{
			{ops.CancelCommand.Name, entry.CancelCommandV1{CommandId: sent.Command.CommandId},
				func() bool { return store.Command(fleet.CommandID(sent.Command.CommandId)).Cancelled() }},
			{ops.RenameNode.Name, entry.RenameNodeV1{InstanceId: string(idOf("web2")), Name: "www"},
				func() bool { return store.NodeName(idOf("web2")) == "www" }},
			{ops.PutTarget.Name, entry.PutTargetV1{Name: "web", NodeSet: "web*"},
				func() bool { return store.SavedTarget("web") != nil }},
			{ops.DeleteTarget.Name, entry.DeleteTargetV1{Name: "web"},
				func() bool { return store.SavedTarget("web") == nil }},
			{ops.CreateOperator.Name, entry.CreateOperatorV1{Name: "kim", PublicKey: publicKeyOf("kim"), May: []string{"SendCommand"}},
				func() bool { return store.Operator("kim") != nil }},
			{ops.DeleteOperator.Name, entry.DeleteOperatorV1{Name: "kim"},
				func() bool { return store.Operator("kim") == nil }},
			{ops.CreateLease.Name, lease, leaseWorks},
			{ops.RevokeLease.Name, entry.RevokeLeaseV1{Name: "ci", PublicKey: publicKeyOf("ci")},
				func() bool { return !leaseWorks() }},
			{ops.DeleteActivation.Name, entry.DeleteActivationV1{ActivationId: string(token.id)},
				func() bool { return store.Activation(token.id) == nil }},
			{ops.RotateGossipKey.Name, entry.RotateGossipKeyV1{},
				func() bool { return store.GossipKeys().Newest().N == gossipKey+1 }},
		} {
			l.wantRejected(call("ada", tc.operation, map[string]int{"Unknown": 1}), fleet.Invalid, "")
			if tc.applied() {
				t.Fatalf("%s: its effect is there before the request, want it only afterward", tc.operation)
			}

			l.mustSend(call("ada", tc.operation, tc.body))

			if !tc.applied() {
				t.Errorf("%s succeeded, but the state lacks its effect", tc.operation)
			}
		}
	})
}

// Appoint skips the check of an operator's proof, so that the root key can rescue a fleet without operators.
// An administrator's signature is no substitute.
func TestOnlyTheRootKeyAppoints(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		body := encode(entry.CreateOperatorV1{Name: "eve", PublicKey: publicKeyOf("eve"), May: []string{"*"}})
		appoint := func(signer string) error {
			_, err := l.Appoint(t.Context(), body, identity.SignProof(keyOf(signer), identity.Proof{
				Fleet: l.cfg.FSM.Store().Fleet().ID, Operator: "eve", Operation: entry.KindAppointOperator.Operation(),
				Body: fleet.Sum(body), Nonce: l.newNonce(), NotAfter: time.Now().Add(proofLife).UnixNano(),
			}))
			return err
		}

		testcheck.Error(t, l.wantNoEntry(func() error { return appoint("ada") }), fleet.Unauthenticated, "")

		testcheck.NoError(t, appoint("root"))
		if l.cfg.FSM.Store().Operator("eve") == nil {
			t.Error("the state lacks the operator eve")
		}
	})
}

// Another voter can forward any bytes as a login. They must not become another kind of entry.
func TestLoginRouteTakesOnlyLogins(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		other, err := entry.Encode(&entry.Retire{Stamp: time.Now().UnixNano()})
		testcheck.NoError(t, err)

		for _, body := range [][]byte{other, []byte("noise")} {
			err := l.wantNoEntry(func() error {
				_, err := l.execute(t.Context(), opLogin, body, nil)
				return err
			})
			testcheck.Error(t, err, fleet.Invalid, "not a login")
		}
	})
}

// The request names the key that it replaces, so its retry creates no further key.
func TestSecretKeyIsRotatedOnce(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		created := 0
		l.cfg.NextSecretKey = func(context.Context) (*state.SecretKey, error) {
			created++
			key := &state.SecretKey{}
			key.N = uint32(created)
			l.edit(func(txn *state.Txn) { txn.PutSecretKey(key) })
			return key, nil
		}

		for _, step := range []struct{ after, want int }{{0, 1}, {0, 1}, {1, 2}, {1, 2}} {
			var got fleet.RotateSecretKeyResult
			l.mustAnswer(call("ada", ops.RotateSecretKey.Name, fleet.RotateSecretKeyRequest{After: step.after}), &got)

			if got.Number != step.want || created != step.want {
				t.Errorf("after key %d: got key %d of %d, want key %d of %[4]d", step.after, got.Number, created, step.want)
			}
		}
	})
}

// A fleet with the most silences takes no new one, but an existing one can be extended or ended.
func TestSilenceLimit(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(_ *testing.T, l *leader) {
		l.edit(func(txn *state.Txn) {
			for i := range maxSilences - 1 {
				name, value := state.SilenceCondition(fleet.Silence{
					Code: warning.DiskFull.Code, Subject: fmt.Sprint("host", i), Until: fleet.InstantOf(time.Now().Add(time.Hour).UnixNano()),
				})
				txn.PutCondition(&state.Condition{Key: name, Value: value})
			}
		})
		l.mustSend(silenceFor("web1", time.Hour))

		l.wantRejected(silenceFor("web2", time.Hour), fleet.TooLarge, "no room")
		l.wantRejected(silenceFor("web1", -time.Hour), fleet.Invalid, "must end in the future")
		l.mustSend(silenceFor("web1", 2*time.Hour))

		l.mustSend(call("ada", ops.SilenceWarning.Name, fleet.Silence{Code: warning.DiskFull.Code, Subject: "web1"}))
		l.mustSend(silenceFor("web2", time.Hour))
	})
}

// The voters would silently ignore an approval of anything but the current subject, so the leader tells
// the approver.
func TestApprovalOfAChangedSubject(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		role := fleet.AccessRole{Rules: webTeam[:1], Approvers: &fleet.Approvers{From: []string{"ada"}, Required: 1}}
		l.mustSend(put("ada", fleet.RoleType, "oncall", string(encode(role))))
		l.mustSend(call("ada", ops.PutOperator.Name, entry.PutOperatorV1{Name: "bob", PublicKey: publicKeyOf("bob"), Roles: []string{"oncall"}}))

		var asked fleet.SignalExecutionResult
		l.mustAnswer(call("bob", ops.SignalExecution.Name, entry.SignalV1{
			Action: fleet.SignalStart, Type: fleet.RolloutType, Role: "oncall", Comment: "restart",
			Content: `{"Duration":"1h",` + onAllHosts + `,"Tasks":[{"Name":"t","Script":"true"}]}`,
		}), &asked)
		approveAsShown := func() request {
			view, now := l.cfg.FSM.Store().View, time.Now().UnixNano()
			shown := engine.Approval(view, view.Execution(asked.ExecutionId), engine.Input{Time: now, Stamp: now}, true)
			return call("ada", ops.SignalExecution.Name, entry.SignalV1{
				Action: fleet.SignalApprove, ExecutionId: asked.ExecutionId, SHA256: fleet.Sum([]byte(shown.Subject)).String(),
			})
		}

		outdated := approveAsShown()
		l.mustSend(removeLabel("ada", "web2", "team"))
		l.wantRejected(outdated, fleet.Conflict, "has changed since it was shown")

		l.mustSend(approveAsShown())
	})
}

// A label changes between the leader's checks and the log, so that a command would reach an eligible host
// that its sender may not use. The check is repeated in the state that Apply will see.
func TestTargetsAreCheckedAgainAtTheLog(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.addOperator("pat", webTeam...)
		l.makeEligible("web2")
		l.mustSend(addLabel("ada", "web1", "rack", "7"))

		versions := document.BuiltinVersions("AWS-RunShellScript")
		command := commandOn("web1", "AWS-RunShellScript", versions[len(versions)-1])
		command.InstanceIds, command.Targets = nil, []fleet.Target{{Key: "tag:rack", Values: []string{"7"}}}
		command.Parameters = map[string][]string{"commands": {"true"}}
		onRack := call("pat", ops.SendCommand.Name, command)
		l.mustSend(onRack)

		l.cfg.At = func(point failpoint.Point, _ fleet.CommandID) {
			if point == failpoint.Propose {
				l.mustSend(addLabel("ada", "web2", "rack", "7"))
			}
		}
		testcheck.Error(t, l.send(l.sign(onRack)), fleet.Denied, "eligible to vote")

		if n := len(l.cfg.FSM.Store().AllCommands()); n != 1 {
			t.Errorf("the state has %d commands, want only the first", n)
		}
	})
}

// A directory's logins are leases from its console, which must be able to issue each of them and to read
// the directory's password.
func TestProviderNeedsACapableConsole(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		leases := fleet.AccessRule{Operations: []string{ops.CreateLease.Name}}
		l.addOperator("pat", webTeam...)
		l.addOperator("bare", leases)
		l.addOperator("portal", append(slices.Clone(webTeam), leases)...)
		store := l.cfg.FSM.Store()
		problem := func(console string, secret *Secret) error {
			return checkConsole(store.View, fleet.OperatorName(console), []string{"pat"}, secret, time.Now().UnixNano())
		}

		testcheck.Error(t, problem("pat", nil), fleet.Invalid, "lacks CreateLease")
		testcheck.Error(t, problem("bare", nil), fleet.Invalid, "lacks the permissions of role pat")
		testcheck.Error(t, problem("portal", &Secret{Name: "/ldap/password"}), fleet.Invalid, "lacks GetSecrets for /ldap/password")
		testcheck.NoError(t, problem("portal", &Secret{Name: "/web/password"}))

		// The password must exist, and be encrypted.
		_, err := FindSecret(store.View, "{{ssm-secure:/web/password}}")
		testcheck.Error(t, err, fleet.NotFound, "does not exist")
		plain := entry.DefineItemV1{Name: "/web/password", Attributes: map[string]string{definition.ParameterType: definition.TypeString}}
		l.mustSend(define("ada", definition.Parameter, plain, "x"))
		_, err = FindSecret(store.View, "{{ssm-secure:/web/password}}")
		testcheck.Error(t, err, fleet.Invalid, "is not a secret")
	})
}

// The voters would record every run since the start of a schedule as missed.
func TestWindowCannotStartLongAgo(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(_ *testing.T, l *leader) {
		since := func(start time.Time) request {
			item := entry.DefineItemV1{Name: "hourly", Attributes: map[string]string{window.SinceAttribute: start.UTC().Format(time.RFC3339)}}
			return define("ada", fleet.WindowType, item,
				`{"Schedule":"rate(2 hours)","Duration":"1h",`+onAllHosts+`,"Tasks":[{"Name":"t","Script":"true"}]}`)
		}

		l.wantRejected(since(time.Now().Add(-maxBacklog-24*time.Hour)), fleet.Invalid, "too far in the past")
		l.mustSend(since(time.Now().Add(-maxBacklog)))
	})
}

// Each committed schedule starts a backup, which evicts the oldest. Applying the same settings again must
// therefore write nothing.
func TestUnchangedBackupScheduleIsNotWritten(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		schedule := entry.ScheduleBackupV1{
			Name: "nightly", Schedule: "rate(1 day)", Directory: "/backups", Keep: 1,
			Recipients: []string{"age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"},
		}
		send := func() error { return l.send(l.sign(call("ada", ops.ScheduleBackup.Name, schedule))) }
		testcheck.NoError(t, send())

		testcheck.NoError(t, l.wantNoEntry(send))

		schedule.Keep = 2
		testcheck.NoError(t, send())
		if got := l.cfg.FSM.Store().BackupSchedule("nightly").Keep; got != 2 {
			t.Errorf("the schedule keeps %d backups, want 2", got)
		}
	})
}

// Automation is paused after a restore. The request ends that pause, and otherwise writes nothing.
func TestResumeAutomation(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		resume := func() error { return l.send(l.sign(call("ada", ops.ResumeAutomation.Name, struct{}{}))) }
		testcheck.NoError(t, l.wantNoEntry(resume))

		l.edit(func(txn *state.Txn) {
			txn.PutCondition(&state.Condition{Key: state.AutomationCondition, Value: state.AutomationPaused, Since: time.Now().UnixNano()})
		})
		if l.cfg.FSM.Store().PausedSince() == 0 {
			t.Fatal("automation is running before the request, want it paused")
		}

		testcheck.NoError(t, resume())
		if since := l.cfg.FSM.Store().PausedSince(); since != 0 {
			t.Errorf("automation is paused since %d, want it running", since)
		}
	})
}
