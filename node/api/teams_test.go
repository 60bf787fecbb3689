package api

import (
	"context"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/clusterview"
	"fleet/node/cluster/statewriter"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/quota"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/policy"
	"fleet/node/system/disk"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// teams is a fleet with a web team. Everything that the team must not read has "hush"
// in its name or content.
type teams struct {
	*fixture // as the administrator

	web         *fixture // uses the web hosts
	lease       *fixture // a lease of web, with the same role
	lead        *fixture // also manages the team's hosts, names and operators
	other       *fixture // a member of the other team
	theirs      *fixture // a lease of other
	stateAdmin  *fixture // like web, and manages the team's associations
	sessions    []fleet.SessionSummary
	inventoryDB *inventorydb.DB
	voter       *factsHost
}

// Hosts, by the number that nodeID takes.
const (
	hushVoter = iota + 1 // has the web team's label
	web1
	web2
	hushDB
	hushEligible
	hushRemoved
	webRemoved
	noSuchHost
)

// Commands and sessions, by the number that uuid takes.
const (
	hushCommand   = iota + 1 // on a hidden host
	hushDocument             // on a visible host, with a hidden document
	hushAccount              // on a visible host, as a hidden account
	mixedCommand             // succeeded on web1, failed on hidden hosts
	mixedArchived            // the same, archived
	mixedRunning             // running on web1 and on a hidden host
	hushSession
	hushPruned // a session whose command is gone
	hushRootSession
	webSession
	webPruned
	hushRun // a window run
	webRun  // a run of the team's window, with a host that has since left the team
	noSuchCommand
)

var (
	webLabels = map[string]string{"role": "web"}
	dbLabels  = map[string]string{"role": "hush-db", "hush-key": "1"}
	script    = []byte(`{"schemaVersion":"2.2","mainSteps":[]}`)
)

func host(i int) string { return string(nodeID(i)) }

func commandID(i int) fleet.CommandID { return fleet.CommandID(uuid(i)) }

func webRules() []fleet.AccessRule {
	return []fleet.AccessRule{
		{
			Operations: []string{"SendCommand", "CancelCommand"}, Labels: webLabels, Accounts: []string{"root"},
			Documents: []fleet.DocumentRule{{Name: "web-deploy", SHA256: []string{fleet.Sum(script).String()}}},
		},
		{Operations: []string{"StartSession", "ReplaySession"}, Labels: webLabels, Accounts: []string{"deploy"}},
		{Operations: []string{"GetSecrets"}, Paths: []string{"/web"}},
	}
}

func newTeams(t testing.TB, change ...func(*Config)) *teams {
	w := &teams{}
	index := &factsHost{dir: t.TempDir()}
	inventories := inventorydb.New(index)
	w.fixture = newFixture(t, append([]func(*Config){func(cfg *Config) {
		cfg.InventoryDB, cfg.Sessions, cfg.OperatorRate = inventories, w.listSessions, quota.Rate{PerSecond: 1e6, Burst: 1e6}
		cfg.Catalog, cfg.Runs = w.catalog, w.runs
		addStoredFiles(t, cfg)
		cfg.Warnings = func() []fleet.Warning { return []fleet.Warning{{Code: "Own", Message: "hush-warning"}} }
		cfg.Backups = func(context.Context) map[fleet.NodeID]*rpc.BackupsResponse { return nil }
		cfg.Reach = func(_ context.Context, id fleet.NodeID, _ string) (net.Conn, error) {
			return nil, fleet.Errorf(fleet.Conflict, "dialled %s", clusterview.HostName(w.store, id))
		}
		cfg.Collect = func(context.Context, fleet.NodeID) (*inventory.Signed, error) { return &inventory.Signed{}, nil }
		cfg.Recording = func(_ context.Context, id fleet.CommandID, to io.Writer) error {
			i := slices.IndexFunc(w.sessions, func(s fleet.SessionSummary) bool { return s.CommandId == id })
			if i < 0 {
				return fleet.Errorf(fleet.NotFound, "no recording")
			}
			_, err := io.WriteString(to, "recording of "+w.sessions[i].Reason)
			return err
		}
	}}, change...)...)
	w.write(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 1) })
	w.seedHosts()
	w.seedOperators()
	w.seedCommands()
	w.seedObjects()
	w.seedWindows()

	index.store, w.inventoryDB, w.voter = w.store, inventories, index
	w.seedAssociations()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = inventories.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return w
}

func (w *teams) seedHosts() {
	replacement := newNode(web2, "web2", webLabels)
	replacement.Replaces = nodeID(hushRemoved)
	w.write(func(txn *state.Txn) {
		txn.PutNode(newNode(hushVoter, "hush-voter", webLabels))
		txn.PutNode(newNode(web1, "web1", webLabels))
		txn.PutNode(replacement)
		txn.PutNode(newNode(hushDB, "hush-db1", dbLabels))
		txn.PutNode(newNode(hushEligible, "hush-eligible", nil))
		txn.PutRemoval(&fleet.Removal{Node: *newNode(hushRemoved, "hush-old", dbLabels), Operator: "hush-operator", Index: 1})
		txn.PutRemoval(&fleet.Removal{Node: *newNode(webRemoved, "web0", webLabels), Operator: "admin", ReplacedBy: nodeID(hushDB), Index: 2})
	})
	w.stateWriter.set(func(c *fakeStateWriter) {
		c.eligible, c.state = []fleet.NodeID{nodeID(hushEligible)}, []byte("hush-state")
		c.quorum.Servers = append(c.quorum.Servers, statewriter.ServerView{ID: nodeID(hushEligible)})
		c.seen = map[fleet.NodeID]presence.Seen{
			nodeID(web1):   {LastSeen: epoch, Associations: true, Warnings: []string{"ClockOff"}, Reach: map[fleet.NodeID]presence.Reach{nodeID(hushEligible): {Reverse: true}}},
			nodeID(hushDB): {LastSeen: epoch, Associations: true, Version: "hush-version", Warnings: []string{"ClockOff"}, Starts: 9, Clones: []string{"hush-clone"}},
		}
	})
}

func (w *teams) seedOperators() {
	w.putRole("web", webRules()...)
	w.putRole("hush-role", fleet.AccessRule{Operations: []string{"SendCommand"}, Labels: dbLabels})
	w.putRole("lead",
		fleet.AccessRule{Labels: webLabels, Operations: []string{
			policy.AddTags, policy.RemoveTags, "RenameNode", "DeregisterManagedInstance", "CreateActivation", "DeleteActivation",
		}},
		fleet.AccessRule{Paths: []string{"/web"}, Operations: []string{"DefineParameter", "DefineGrant"}},
		fleet.AccessRule{Prefixes: []string{"web-"}, Operations: []string{"PutTarget", "DeleteTarget", "DefineDocument", "DefineComplianceRule", policy.DefineWindow, policy.DefineRunbook, policy.SignalExecution}},
		fleet.AccessRule{Operations: []string{"CreateOperator", "PutOperator", "DeleteOperator", "DefineRole", "CreateLease", "RevokeLease"}})
	w.web, w.lead, w.other = w.addOperator("wendy", "web"), w.addOperator("lee", "web", "lead"), w.addOperator("hush-operator", "hush-role")
	w.lease, w.theirs = w.web.addLease("web-ci", time.Hour, "web"), w.other.addLease("hush-lease", time.Hour, "hush-role")
	w.addOperator("hush-former", "web")
	w.write(func(txn *state.Txn) {
		txn.RevokeOperator(&state.FormerOperator{Operator: *txn.Operator("hush-former"), Ended: 1, Index: 1})
	})
}

func (w *teams) seedCommands() {
	hidden := func(c *fleet.Command) {
		c.Operator, c.Comment, c.Parameters = "hush-operator", "hush-comment", wire.MustMarshal(wire.StringMap{"commands": {"hush-line"}})
	}
	mixed := map[int]fleet.InvocationState{web1: fleet.Success, hushDB: fleet.Failed, hushRemoved: fleet.Failed, hushEligible: fleet.Success}
	w.putCommand(hushCommand, map[int]fleet.InvocationState{hushDB: fleet.Success}, hidden)
	w.putCommand(hushDocument, map[int]fleet.InvocationState{web2: fleet.Success}, hidden, func(c *fleet.Command) { c.DocumentName = "hush-document" })
	w.putCommand(hushAccount, map[int]fleet.InvocationState{web2: fleet.Success}, hidden, func(c *fleet.Command) { c.RunAs = "hush-account" })
	w.putCommand(mixedCommand, mixed)
	w.putCommand(mixedArchived, mixed, func(c *fleet.Command) {
		c.Selectors = []fleet.Target{
			{Key: "InstanceIds", Values: []string{host(web1), host(hushDB)}},
			{Key: "tag:role", Values: []string{"web", "hush-db"}},
			{Key: "tag-key", Values: []string{"role", "hush-key"}},
		}
	})
	w.archive(mixedArchived)
	w.putCommand(mixedRunning, map[int]fleet.InvocationState{web1: fleet.InProgress, hushDB: fleet.InProgress})
	w.setOutput(web1, "deployed", "")
	for _, i := range []int{web2, hushDB, hushRemoved, hushEligible} {
		w.setOutput(i, "hush-output", "hush-error")
	}
	for _, s := range []struct {
		id, host     int
		user, reason string
		command      bool
	}{
		{hushSession, hushDB, "deploy", "hush-reason", true},
		{hushPruned, hushDB, "deploy", "hush-reason", false},
		{hushRootSession, web1, "root", "hush-reason", false},
		{webSession, web1, "deploy", "restart", true},
		{webPruned, web1, "deploy", "restart", false},
	} {
		w.sessions = append(w.sessions, fleet.SessionSummary{
			CommandId: commandID(s.id), InstanceId: nodeID(s.host), Name: clusterview.HostName(w.store, nodeID(s.host)), User: s.user, Operator: "admin",
			Reason: s.reason, Began: fleet.Instant(s.id), Emergency: s.id == hushRootSession,
		})
		if s.command {
			w.putCommand(s.id, map[int]fleet.InvocationState{s.host: fleet.Success}, func(c *fleet.Command) {
				c.DocumentName, c.RunAs, c.Comment = entry.SessionDocument, s.user, s.reason
			})
		}
	}
}

func (w *teams) seedObjects() {
	for _, typ := range []string{"Parameter", fleet.GrantType} {
		w.define(typ, "/web/port", []byte("8080"))
		w.define(typ, "/hush-path/hush-name", []byte("hush-value"))
		w.define(typ, "/web-hush", []byte("hush-value")) // starts like the permitted path
	}
	w.define("Document", "web-deploy", script)
	w.define("Document", "hush-document", []byte("hush-steps"))
	w.define("Baseline", "standard", []byte("{}"))
	key := identity.SignSecretKey(identity.SecretKey{N: 1, Public: "age1", Ring: []byte{1}, Voters: []fleet.PublicKey{w.store.Trust().Voters[0].Key}}, newKey(w.t))
	w.write(func(txn *state.Txn) {
		txn.PutSecretKey(&state.SecretKey{N: 1, Signed: key.Encode()})
		txn.PutGossipKeys(&state.GossipKeys{Version: 1, Keys: []state.GossipKey{{N: 1}}})
		txn.PutBackupSchedule(&fleet.BackupSchedule{Name: "hush-backup", Directory: "/hush-directory"})
		for i, a := range []fleet.Activation{
			{Labels: webLabels, Description: "more web hosts"},
			{Labels: dbLabels},
			{Description: "hush-unlabelled"},
			{Labels: webLabels, Replaces: nodeID(hushDB)},
		} {
			a.ID, a.Key, a.Limit, a.Expires = fleet.ActivationID(uuid(100+i)), fakeKey(100+i), 1, epoch.Add(time.Hour).UnixNano()
			txn.PutActivation(&a)
		}
		role := func(value string) []fleet.Target { return []fleet.Target{{Key: "tag:role", Values: []string{value}}} }
		for _, t := range []fleet.SavedTarget{
			{Name: "front", Selectors: role("web")},
			{Name: "canary", NodeSet: "@front!WEB2,web9"},
			{Name: "everything", NodeSet: "@*"},
			{Name: "web-empty", NodeSet: "nothing*", Description: "only its writers see it"},
			{Name: "hush-labels", Selectors: role("hush-db")},
			{Name: "hush-names", NodeSet: "web1,hush-db1"},
			{Name: "hush-except", NodeSet: "@*!" + host(hushDB)},
			{Name: "hush-nested", NodeSet: "web1,@hush-labels"},
			{Name: "hush-loop", NodeSet: "web1,@hush-loop"},
		} {
			txn.PutSavedTarget(&t)
		}
	})
}

const runbookContent = `{"schemaVersion":"0.3","mainSteps":[{"name":"hold","action":"aws:pause"}]}`

func (w *teams) seedWindows() {
	content := []byte(`{"Duration":"1h","Targets":[{"All":true}],"Tasks":[{"Name":"restart","Script":"true"}]}`)
	w.other.define(fleet.WindowType, "hush-window", content)
	w.web.define(fleet.WindowType, "web-window", content)
	w.define(fleet.RunbookType, "hush-runbook", []byte(runbookContent))
	w.write(func(txn *state.Txn) {
		for i, name := range map[int]string{hushRun: "hush-window", webRun: "web-window"} {
			txn.PutExecution(&state.Execution{Created: uint64(i), Execution: fleet.Execution{
				ID: uuid(i), Type: fleet.WindowType, Name: name, Status: fleet.ExecutionFailed,
				Hosts: fleet.HostOutcomes{Failed: []fleet.NodeID{nodeID(web1), nodeID(hushDB)}, Offline: []fleet.NodeID{nodeID(hushRemoved)}},
			}})
		}
	})
}

// listSessions pages w.sessions as the voters do.
func (w *teams) listSessions(_ context.Context, q *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error) {
	page := &fleet.ListSessionSummariesResult{Unanswered: []string{"hush-voter"}}
	for _, s := range slices.Backward(w.sessions) {
		if strings.HasPrefix(string(s.CommandId), q.Prefix) && (q.Host == "" || q.Host == s.Name) && (q.NextToken == "" || s.Position() < q.NextToken) {
			if page.Sessions = append(page.Sessions, s); len(page.Sessions) == q.MaxResults {
				page.NextToken = s.Position()
				break
			}
		}
	}
	return page, nil
}

// as returns the fixture for a new key.
func (f *fixture) as(name fleet.OperatorName) *fixture {
	other := &fixture{t: f.t, fsm: f.fsm, store: f.store, stateWriter: f.stateWriter, cred: f.cred, addr: f.addr, logged: f.logged, now: f.clock()}
	other.cred.Operator, other.cred.Key = name, newKey(f.t)
	return other
}

func (f *fixture) key() fleet.PublicKey { return f.cred.Key.Public() }

func (f *fixture) addOperator(name fleet.OperatorName, roles ...string) *fixture {
	o := f.as(name)
	f.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{Name: name, Keys: []fleet.PublicKey{o.key()}, Roles: roles})
	})
	return o
}

// addLease issues a lease as f's operator.
func (f *fixture) addLease(name fleet.OperatorName, lasts time.Duration, roles ...string) *fixture {
	l := f.as(name)
	f.write(func(txn *state.Txn) {
		txn.PutLease(&state.Lease{
			Name: name, Key: l.key(), Roles: roles, Until: f.clock().Add(lasts).UnixNano(), Parent: f.cred.Operator, ParentKey: f.key().ID(),
			Review: entry.MaxStamp,
		})
	})
	return l
}

func (f *fixture) putRole(name string, rules ...fleet.AccessRule) {
	stamp := f.define(fleet.RoleType, name, policy.Encode(&fleet.AccessRole{Rules: rules}))
	f.write(func(txn *state.Txn) { txn.AddRoleVersion(name, state.RoleVersion{Stamp: stamp, Rules: rules}) })
}

// define adds a version to a definition and returns its stamp.
func (f *fixture) define(typ, name string, content []byte) (stamp int64) {
	f.write(func(txn *state.Txn) {
		stamp = txn.LastStamp() + 1
		d := fleet.Definition{Type: typ, Name: name}
		if old := txn.Definition(typ, name); old != nil {
			d.Versions = slices.Clip(old.Versions)
		}
		d.Versions = append(d.Versions, fleet.DefinitionVersion{
			N: uint32(len(d.Versions) + 1), Content: fleet.Sum(content), Operator: f.cred.Operator, Stamp: stamp, Index: uint64(stamp),
		})
		txn.SetStamp(stamp)
		txn.PutDefinedContent(content)
		txn.PutDefineRequest(&state.DefineRequest{Index: uint64(stamp)})
		txn.PutDefinition(&d)
	})
	return stamp
}

// putCommand stores a command that f's operator signed, with the state of each target.
func (f *fixture) putCommand(i int, states map[int]fleet.InvocationState, change ...func(*fleet.Command)) {
	cmd := &fleet.Command{
		ID: commandID(i), Attempt: 1, Operator: f.cred.Operator, DocumentName: "web-deploy", Document: fleet.Sum(script),
		Created: epoch.UnixNano() + int64(i), MaxConcurrency: "100%", MaxErrors: "0", Counts: make([]uint32, 16),
	}
	for n, s := range states {
		cmd.Targets = append(cmd.Targets, nodeID(n))
		cmd.Counts[s]++
	}
	slices.Sort(cmd.Targets)
	rows := make([]fleet.Invocation, len(states))
	for n, s := range states {
		index, _ := state.TargetIndex(cmd, nodeID(n))
		if rows[index] = (fleet.Invocation{Index: index, State: s}); s.Final() {
			rows[index].Detail = detailOf(n)
		}
	}
	if cmd.Unfinished() == 0 {
		cmd.Ended = cmd.Created
	}
	for _, c := range change {
		c(cmd)
	}
	proof := identity.SignProof(f.cred.Key, identity.Proof{Fleet: f.cred.Fleet, Operator: f.cred.Operator, Key: f.key().ID(), Operation: "SendCommand", NotAfter: 1})
	f.write(func(txn *state.Txn) {
		txn.PutCommand(cmd)
		txn.PutShard(&state.Shard{Command: cmd.ID, Rows: rows})
		txn.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: string(cmd.ID), Proof: proof})
	})
}

// mustCall makes a request that must succeed.
func mustCall(t testing.TB, c *client.Client, operation string, req, resp any) {
	t.Helper()
	testcheck.NoError(t, c.Call(t.Context(), operation, req, resp))
}

// factsHost is a single voter for the inventory index.
type factsHost struct {
	dir   string
	store *state.Store
	days  atomic.Int32 // since epoch
}

func (h *factsHost) File(name string) string { return filepath.Join(h.dir, name) }
func (h *factsHost) Log(string) *slog.Logger { return discard() }
func (h *factsHost) Store() *state.Store     { return h.store }
func (h *factsHost) Stamp() time.Time        { return epoch.AddDate(0, 0, int(h.days.Load())) }
func (h *factsHost) ID() fleet.NodeID        { return nodeID(hushVoter) }
func (h *factsHost) Fleet() fleet.ID         { return h.store.Fleet().ID }
func (h *factsHost) Leader() fleet.NodeID    { return h.ID() }
func (h *factsHost) QuorumRPC() *rpc.Client  { return nil }
func (h *factsHost) Disk() *disk.Budget      { return disk.New(h.dir, 1<<30, time.Now) }
