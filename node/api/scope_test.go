package api

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"fleet/node/api/client"
	"fleet/node/api/paging"
	"fleet/node/api/sessionapi"
	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// wantNames compares the names of rows, in any order, with a sorted list.
func wantNames[T any](t *testing.T, what string, rows []T, name func(T) string, want string) {
	t.Helper()
	var names []string
	for _, row := range rows {
		names = append(names, name(row))
	}
	if slices.Sort(names); strings.Join(names, " ") != want {
		t.Errorf("%s: got %q, want %q", what, names, want)
	}
}

func TestScopedHosts(t *testing.T) {
	w := newTeams(t)
	w.putRole("reader", fleet.AccessRule{Operations: []string{"Read"}, Labels: dbLabels})
	web, both := w.web.client(), w.addOperator("bo", "web", "reader").client()
	if !web.Limited() || w.client().Limited() {
		t.Errorf("Limited is %t with roles and %t without", web.Limited(), w.client().Limited())
	}
	for _, c := range []struct {
		req  fleet.DescribeNodesRequest
		want string
	}{
		{fleet.DescribeNodesRequest{}, "hush-db1 web1 web2"},
		{fleet.DescribeNodesRequest{Removed: true}, "hush-old web0"},
	} {
		wantNames(t, fmt.Sprint(c.req), ask[fleet.DescribeNodesResult](t, both, "DescribeNodes", c.req).Nodes, func(n fleet.NodeView) string { return n.Name }, c.want)
	}

	err := web.Call(t.Context(), "DescribeNodes", fleet.DescribeNodesRequest{Nodes: []string{"wbe1"}}, nil)
	testcheck.Error(t, err, fleet.Denied, "hosts with role=web")
	if hint := fleet.HintOf(err); !strings.Contains(hint, "did you mean web1") {
		t.Errorf("hint %q", hint)
	}

	s := ask[fleet.GetStatusResult](t, web, "GetStatus", nil)
	if s.Nodes != 2 || s.PingStatus[fleet.PingOnline] != 1 || !slices.Equal(s.Unheard, []string{"web2"}) || s.OpenCommands != 1 || s.OnlyAdmin != "" ||
		len(s.Warnings) == 0 || s.Warnings[0].Message != "web1: ClockOff" || strings.Contains(fmt.Sprint(s.Warnings), "hush") {
		t.Errorf("status: %+v", s)
	}

	// The web team may read hush-db1 now, but has no sessions there.
	_, err = both.Reach(t.Context(), nodeID(hushDB))
	testcheck.Error(t, err, fleet.Denied, "may not StartSession on hush-db1")
	_, err = both.Reach(t.Context(), nodeID(web1))
	testcheck.Error(t, err, fleet.Conflict, "dialled web1")

	// Creating a join token needs the voters' addresses.
	members := ask[fleet.DescribeQuorumResult](t, w.lead.client(), "DescribeQuorum", nil).Members
	if len(members) != 1 || members[0].Name != host(hushVoter) || members[0].Address == "" {
		t.Errorf("quorum: %+v", members)
	}
}

// A role with Read and no limits shows what an operator without roles sees.
func TestViewerReadsEverything(t *testing.T) {
	w := newTeams(t)
	viewer := w.addOperator("vera", "viewer")
	for _, operation := range []string{"DescribeNodes", "ListCommands", "ListSessionSummaries", "DescribeOperators", "DescribeTargets", "GetStatus", "DescribeQuorum"} {
		_, want, _ := w.probe(operation, object{})
		if _, got, _ := viewer.probe(operation, object{}); got != want {
			t.Errorf("%s: got %s, want %s", operation, got, want)
		}
	}
}

func TestScopedCommands(t *testing.T) {
	w := newTeams(t)
	web := w.web.client()
	list := func(req ssm.ListCommandsRequest) (all []ssm.Command) {
		for req.MaxResults = 1; ; {
			page := ask[ssm.ListCommandsResult](t, web, "ListCommands", req)
			if all, req.NextToken = append(all, page.Commands...), page.NextToken; req.NextToken == "" {
				return all
			}
		}
	}
	id := func(c ssm.Command) string { return c.CommandId }
	visible := strings.Join([]string{uuid(mixedCommand), uuid(mixedArchived), uuid(mixedRunning), uuid(webSession)}, " ")
	wantNames(t, "commands", list(ssm.ListCommandsRequest{}), id, visible)
	wantNames(t, "failed commands", list(ssm.ListCommandsRequest{Filters: []ssm.CommandFilter{{Key: "Status", Value: "Failed"}}}), id, "")
	wantNames(t, "invocations", allInvocations(t, web, ssm.ListCommandInvocationsRequest{MaxResults: 1}), func(i ssm.CommandInvocation) string { return i.CommandId }, visible)

	for _, i := range []int{mixedCommand, mixedArchived} {
		c := list(ssm.ListCommandsRequest{CommandId: uuid(i)})[0]
		if c.Status != "Success" || c.TargetCount != 1 || c.CompletedCount != 1 || c.ErrorCount != 0 {
			t.Errorf("command %d: %+v", i, c)
		}
		want := []ssm.Target{{Key: "InstanceIds", Values: []string{host(web1)}}, {Key: "tag:role", Values: []string{"web"}}, {Key: "tag-key", Values: []string{"role"}}}
		if i == mixedArchived && !reflect.DeepEqual(c.Targets, want) || i == mixedCommand && !slices.Equal(c.InstanceIds, []string{host(web1)}) {
			t.Errorf("targets of command %d: %v %v", i, c.Targets, c.InstanceIds)
		}
		if got := ask[ssm.GetCommandInvocationResult](t, web, "GetCommandInvocation", object{"CommandId": uuid(i), "InstanceId": host(web1)}); got.StandardOutputContent != "deployed" {
			t.Errorf("output of command %d: %+v", i, got)
		}
	}

	// Pages within one command continue by host, because an index would count hidden targets.
	w.putCommand(20, map[int]fleet.InvocationState{web1: fleet.Success, web2: fleet.Success, hushDB: fleet.Success, hushEligible: fleet.Success})
	wantNames(t, "pages", allInvocations(t, web, ssm.ListCommandInvocationsRequest{CommandId: uuid(20), MaxResults: 1}), func(i ssm.CommandInvocation) string { return i.InstanceName }, "web1 web2")
	byIndex := ssm.ListCommandInvocationsRequest{NextToken: paging.Token(uuid(20) + "/0")}
	testcheck.Error(t, web.Call(t.Context(), "ListCommandInvocations", byIndex, nil), fleet.Invalid, "NextToken")

	// Without its archive, the status on the visible targets is unknown.
	w.stateWriter.set(func(c *fakeStateWriter) { clear(c.histories) })
	all := list(ssm.ListCommandsRequest{})
	if c := all[slices.IndexFunc(all, func(c ssm.Command) bool { return c.CommandId == uuid(mixedArchived) })]; c.Status != "" || c.CompletedCount != 0 {
		t.Errorf("a lost archive: %+v", c)
	}

	// Senders and their parents keep their commands. A later operator with the same name does not.
	w.lease.putCommand(21, map[int]fleet.InvocationState{hushDB: fleet.Success})
	w.as("wendy").putCommand(22, map[int]fleet.InvocationState{hushDB: fleet.Success})
	for _, c := range []*client.Client{web, w.lease.client()} {
		mustCall(t, c, "GetCommandInvocation", object{"CommandId": uuid(21), "InstanceId": host(hushDB)}, nil)
		testcheck.Error(t, c.Call(t.Context(), "ListCommands", object{"CommandId": uuid(22)}, nil), fleet.NotFound, "not found")
	}
}

// A stream follows the scope: it starts and stops showing a host when its label changes, and
// ends when the visible targets have finished.
func TestScopedWatch(t *testing.T) {
	w := newTeams(t)
	pulling := make(chan bool, 10) // signals output fetches from the host that changes teams
	w.stateWriter.set(func(c *fakeStateWriter) {
		c.output = func(ctx context.Context, id fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
			if req.From.Stdout == 0 {
				return &rpc.ReadOutputResponse{Next: rpc.OutputPlace{Stdout: 1}, Stdout: []byte("x")}, nil
			}
			if id == nodeID(hushDB) {
				pulling <- true
				defer func() { pulling <- false }()
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}
	})
	label := func(i int, name string, labels map[string]string) {
		w.write(func(txn *state.Txn) { txn.PutNode(newNode(i, name, labels)) })
	}
	var writers []string
	var last *fleet.CommandEvent
	req := fleet.WatchCommandRequest{CommandId: commandID(mixedRunning), Live: &fleet.LiveOutput{}}
	web := w.web.client()
	err := web.Watch(t.Context(), req, func(e fleet.WatchEvent) error {
		if e.Command != nil {
			last = e.Command
		}
		if e.Output == nil {
			return nil
		}
		switch writers = append(writers, e.Output.Name); len(writers) {
		case 1:
			label(hushDB, "web3", webLabels)
		case 2:
			<-pulling
			label(hushDB, "hush-db1", dbLabels)
			<-pulling
			w.putCommand(mixedRunning, map[int]fleet.InvocationState{web1: fleet.Success, hushDB: fleet.InProgress})
		}
		return nil
	})
	testcheck.NoError(t, err)
	if !slices.Equal(slices.Compact(writers), []string{"web1", "web3", "web1"}) || !last.Ended || last.Status != "Success" || last.TargetCount != 1 {
		t.Errorf("output of %q, then %+v", writers, last)
	}

	w.putCommand(20, map[int]fleet.InvocationState{web1: fleet.Pending})
	err = web.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: commandID(20)}, func(fleet.WatchEvent) error {
		label(web1, "web1", dbLabels)
		return nil
	})
	testcheck.Error(t, err, fleet.Denied, "may no longer read")
}

func TestScopedSessions(t *testing.T) {
	var w *teams
	var slow atomic.Bool // each of the voters' pages uses up the time for a search
	w = newTeams(t, func(cfg *Config) {
		cfg.Sessions = func(ctx context.Context, q *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error) {
			if slow.Load() {
				w.advance(sessionapi.SessionSearch + 1)
			}
			return w.listSessions(ctx, q)
		}
	})
	w.write(func(txn *state.Txn) {
		o := *txn.Operator("wendy")
		o.Created = fleet.Instant(100).Nanos()
		txn.PutOperator(&o)
	})
	// Several of the voters' pages hold nothing visible. Only the later "wendy" is the caller.
	for i := 50; i < 50+3*fleet.MaxSessionsPage; i++ {
		s := fleet.SessionSummary{CommandId: commandID(i), InstanceId: nodeID(hushDB), User: "deploy", Operator: "dana", Began: fleet.Instant(i)}
		if i == 60 || i == 600 {
			s.Operator = "wendy"
		}
		w.sessions = append(w.sessions, s)
	}
	web := w.web.client()
	for _, size := range []int{1, 2, 0, 10} {
		slow.Store(size == 10)
		var all []fleet.SessionSummary
		for req := (fleet.ListSessionSummariesRequest{MaxResults: size}); ; {
			page := ask[fleet.ListSessionSummariesResult](t, web, "ListSessionSummaries", req)
			if all, req.NextToken = append(all, page.Sessions...), page.NextToken; req.NextToken == "" {
				break
			}
			last, _ := paging.Key(req.NextToken)
			if _, id, _ := strings.Cut(last, "/"); id != "~" && id != string(all[len(all)-1].CommandId) {
				t.Errorf("the token %s names a hidden session", last)
			}
		}
		wantNames(t, fmt.Sprint("pages of ", size), all, func(s fleet.SessionSummary) string { return string(s.CommandId) }, uuid(webSession)+" "+uuid(webPruned)+" "+uuid(600))
	}
	for i, want := range map[int]string{webSession: "recording of restart", webPruned: "recording of restart", 600: "may not replay"} {
		if _, got, _ := w.web.probe("ReplaySession", object{"CommandId": uuid(i)}); !strings.Contains(got, want) {
			t.Errorf("replay of %d: %s", i, got)
		}
	}
}

func TestScopedObjects(t *testing.T) {
	w := newTeams(t)
	w.putRole("narrowed", fleet.AccessRule{Operations: []string{"Read"}, Labels: dbLabels})
	w.putRole("narrowed", fleet.AccessRule{Operations: []string{"RenameNode"}, Labels: webLabels})
	web, lead := w.web.client(), w.lead.client()
	for _, c := range []struct {
		as   *client.Client
		req  fleet.DescribeDefinitionsRequest
		want string
	}{
		{web, fleet.DescribeDefinitionsRequest{Type: "Parameter", MaxResults: 1}, "/web/port:1"},
		{web, fleet.DescribeDefinitionsRequest{Type: "Parameter", Path: "/"}, "/web/port:1"},
		{web, fleet.DescribeDefinitionsRequest{Type: "Parameter", Names: []string{"/web/port", "/web/new", "web"}}, "/web/port:1"},
		{web, fleet.DescribeDefinitionsRequest{Type: "Grant"}, "/web/port:1"},
		{web, fleet.DescribeDefinitionsRequest{Type: "Document"}, "web-deploy:1"},
		{web, fleet.DescribeDefinitionsRequest{Type: "Baseline"}, "standard:1"},
		{web, fleet.DescribeDefinitionsRequest{Type: "Role"}, "web:1"},
		{lead, fleet.DescribeDefinitionsRequest{Type: "Role"}, "lead:1 narrowed:2 web:1"},
		{lead, fleet.DescribeDefinitionsRequest{Type: "Role", Names: []string{"narrowed"}, Versions: true}, "narrowed:2"},
		{lead, fleet.DescribeDefinitionsRequest{Type: "Role", Names: []string{"narrowed:1"}}, ""},
	} {
		got, err := c.as.Definitions(t.Context(), c.req)
		testcheck.NoError(t, err)
		wantNames(t, fmt.Sprintf("%+v", c.req), got.Definitions, func(v fleet.DefinitionView) string { return fmt.Sprint(v.Name, ":", v.Version) }, c.want)
	}
	for _, req := range []object{{"Type": "Parameter", "Names": []string{"/db/x"}}, {"Type": "Parameter", "Path": "/db/"}} {
		testcheck.Error(t, web.Call(t.Context(), "DescribeDefinitions", req, nil), fleet.Denied, "parameters below /web")
	}
	if values, err := web.Secrets(t.Context(), []string{"/web/port"}); err != nil || values[0] != "8080" {
		t.Errorf("secrets: %q, %v", values, err)
	}

	target := func(v fleet.TargetView) string { return string(v.Name) }
	wantNames(t, "targets", ask[fleet.DescribeTargetsResult](t, web, "DescribeTargets", nil).Targets, target, "canary everything front")
	wantNames(t, "a writer's targets", ask[fleet.DescribeTargetsResult](t, lead, "DescribeTargets", nil).Targets, target, "canary everything front web-empty")
	operator := func(v fleet.OperatorView) string { return string(v.Name) }
	wantNames(t, "operators", ask[fleet.DescribeOperatorsResult](t, web, "DescribeOperators", nil).Operators, operator, "wendy")
	wantNames(t, "a lead's operators", ask[fleet.DescribeOperatorsResult](t, lead, "DescribeOperators", nil).Operators, operator, "lee wendy")
	wantNames(t, "activations", ask[ssm.DescribeActivationsResult](t, web, "DescribeActivations", nil).ActivationList, func(a ssm.Activation) string { return a.ActivationId }, uuid(100))
}

// BenchmarkScopedHosts lists a fleet of 10,000 hosts through the client.
func BenchmarkScopedHosts(b *testing.B) {
	const hosts = 10_000
	f := newFixture(b, func(cfg *Config) { cfg.OperatorRate = quota.Rate{PerSecond: 1e6, Burst: 1e6} })
	f.write(func(txn *state.Txn) {
		for i := range hosts {
			txn.PutNode(newNode(i+2, fmt.Sprint("web", i), map[string]string{"env": "prod", "half": fmt.Sprint(i % 2), "rack": fmt.Sprint(i % 40)}))
		}
	})
	f.putRole("all", fleet.AccessRule{Operations: []string{"Read"}, Labels: map[string]string{"env": "prod"}})
	f.putRole("half", fleet.AccessRule{Operations: []string{"Read"}, Labels: map[string]string{"half": "0"}})
	for _, c := range []struct {
		name string
		as   *fixture
		want int
	}{{"unscoped", f, hosts}, {"all", f.addOperator("all", "all"), hosts}, {"half", f.addOperator("half", "half"), hosts / 2}} {
		api := c.as.client()
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				got := 0
				for req := (fleet.DescribeNodesRequest{}); got == 0 || req.NextToken != ""; {
					var page fleet.DescribeNodesResult
					mustCall(b, api, "DescribeNodes", req, &page)
					got, req.NextToken = got+max(1, len(page.Nodes)), page.NextToken
				}
				if got != c.want {
					b.Fatalf("listed %d hosts, want %d", got, c.want)
				}
			}
		})
	}
}
