package loopback

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/sim"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/liveness"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

var (
	largeFleetDir   = flag.String("large-fleet", "", "directory in which TestServeLargeFleet runs a fleet")
	largeFleetHosts = flag.Int("large-fleet-hosts", 10_000, "hosts of TestServeLargeFleet, including its three voters")
)

// A simulatedHost is enrolled and has a key, but no agent.
type simulatedHost struct {
	n      int // index in the fleet, from 0
	name   string
	labels map[string]string
	key    identity.PrivateKey
	id     fleet.NodeID
	more   map[string]inventoryspec.Content // further parts of its inventory
}

// One host in offlineEvery is offline, and one in unscannedEvery has no patch scan.
const offlineEvery, unscannedEvery = 50, 31

func (h *simulatedHost) offline() bool    { return (h.n+1)%offlineEvery == 0 }
func (h *simulatedHost) wasScanned() bool { return (h.n+1)%unscannedEvery != 0 }

// TestServeLargeFleet runs the fleet of the console's benchmark (node/console/web/bench) until SIGTERM.
//
// The three voters are real, and share this process. The other hosts are simulated: their
// signed join requests go through the log, and their heartbeats and signed reports go
// directly into the voters' stores. They have no connections, do not gossip and run nothing.
// DIR/env selects the fleet, and DIR/hosts lists each simulated host's name, status and labels.
func TestServeLargeFleet(t *testing.T) {
	if *largeFleetDir == "" {
		t.Skip("run by: make bench-console")
	}

	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	f, err := devfleet.Start(ctx, devfleet.Options{
		Dir: *largeFleetDir, Nodes: 3, Quorum: 3, Version: "dev", Starter: noop,
		Timing: &node.Timing{Crowded: true}, Logger: slog.New(slog.DiscardHandler),
	})
	testcheck.NoError(t, err)
	defer func() { testcheck.NoError(t, f.Stop(context.WithoutCancel(ctx))) }()

	// The leader dials every host. They all advertise this port, which never responds.
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	testcheck.NoError(t, err)
	defer silent.Close()

	began := time.Now()
	gcPercent := debug.SetGCPercent(400) // shortens the setup; restored before anything is measured
	hosts := enrolSimulated(ctx, t, f, *largeFleetHosts-3, silent.Addr().String())
	fmt.Printf("enrolled %d hosts after %.0f s\n", len(hosts), time.Since(began).Seconds())

	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	defer stop() // ends the heartbeats if the test fails
	recordHeartbeats(f, hosts)
	heartbeats.Go(func() {
		for sleep.For(ctx, liveness.HeartbeatInterval) {
			recordHeartbeats(f, hosts)
		}
	})

	storeReports(ctx, t, f, hosts)
	debug.SetGCPercent(gcPercent)
	debug.FreeOSMemory()
	fmt.Printf("stored their reports after %.0f s\n", time.Since(began).Seconds())

	writeHostList(t, filepath.Join(*largeFleetDir, "hosts"), hosts)
	_, err = f.WriteEnv()
	testcheck.NoError(t, err)
	fmt.Println("the fleet is ready")
	<-ctx.Done()
}

func writeHostList(t *testing.T, path string, hosts []*simulatedHost) {
	var list strings.Builder
	for _, h := range hosts {
		fmt.Fprintf(&list, "%s offline=%t", h.name, h.offline())
		for key, value := range h.labels {
			fmt.Fprintf(&list, " %s=%s", key, value)
		}
		list.WriteString("\n")
	}
	testcheck.NoError(t, os.WriteFile(path, []byte(list.String()), 0o600))
}

// rackLabels returns the labels of the hosts in a rack. The lists have lengths without a common
// factor, so every combination occurs.
func rackLabels(rack int) map[string]string {
	roles := []string{"web", "db", "worker", "web", "cache", "api", "web"}
	sites := []string{"fra", "ams", "iad", "sin"}
	envs := []string{"prod", "prod", "staging", "prod", "test"}

	role, site, env := roles[rack%len(roles)], sites[rack%len(sites)], envs[rack%len(envs)]
	return map[string]string{"role": role, "site": site, "env": env, "rack": fmt.Sprintf("r%03d", rack), "PatchGroup": env + "-" + role}
}

// enrolSimulated enrolls hosts such as fra-web-0017, with one activation for each rack of 40.
func enrolSimulated(ctx context.Context, t *testing.T, f *devfleet.Fleet, count int, address string) (hosts []*simulatedHost) {
	api, err := client.Open(ctx, f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()

	numbers := map[string]int{} // the last one used, by the prefix of a name
	for rack := 0; len(hosts) < count; rack++ {
		labels := rackLabels(rack)
		code, err := identity.NewCode()
		testcheck.NoError(t, err)
		public := code.Key().Public()
		req := ssm.CreateActivationRequest{RegistrationLimit: min(40, count-len(hosts)), PublicKey: public[:]}
		for key, value := range labels {
			req.Tags = append(req.Tags, ssm.Tag{Key: key, Value: value})
		}
		var activation ssm.CreateActivationResult
		testcheck.NoError(t, api.Call(ctx, "CreateActivation", req, &activation))

		// The hosts of a rack join at once.
		leader, _ := leaderAndFollowers(f)
		var joins sync.WaitGroup
		failures := make([]error, req.RegistrationLimit)
		for i := range failures {
			key, err := identity.GenerateKey()
			testcheck.NoError(t, err)
			prefix := labels["site"] + "-" + labels["role"]
			numbers[prefix]++
			name := fmt.Sprintf("%s-%04d", prefix, numbers[prefix])
			h := &simulatedHost{n: len(hosts), name: name, labels: labels, key: key, id: fleet.NodeIDOf(key.Public())}
			hosts = append(hosts, h)

			request, err := identity.NewJoinRequest(identity.JoinPayload{
				Fleet: f.Credential().Fleet, Activation: fleet.ActivationID(activation.ActivationId), Key: key.Public(),
				Name: h.name, Address: address, Epoch: uint32(time.Now().Unix()),
			}, key, code)
			testcheck.NoError(t, err)
			joins.Go(func() { failures[i] = commitJoin(ctx, leader, request) })
		}
		joins.Wait()
		testcheck.NoError(t, errors.Join(failures...))
	}
	return hosts
}

// commitJoin commits a join request on the leader.
func commitJoin(ctx context.Context, leader *node.Node, request []byte) error {
	v := sim.Inspect(leader).Voter()
	answer, err := v.Propose(ctx, &entry.Enrol{Stamp: v.Stamp().UnixNano(), Request: request})
	if err != nil {
		return err
	}
	return answer.Err
}

// recordHeartbeat updates a voter's table as a heartbeat does, and builds no response.
func recordHeartbeat(voter *node.Node, id fleet.NodeID, seen presence.Seen) {
	table := sim.Inspect(voter).Seen
	table.Record(id, seen)
	table.RecordInstance(id, seen.Boot, seen.Source, seen.LastSeen)
}

// recordHeartbeats records each host's heartbeat on the leader and one other voter, as for real hosts.
func recordHeartbeats(f *devfleet.Fleet, hosts []*simulatedHost) {
	leader, followers := leaderAndFollowers(f)
	seen := leader.Heard(leader.ID()) // a real host's versions
	seen.Warnings = nil
	for _, h := range hosts {
		seen.LastSeen, seen.Boot = time.Now(), string(h.id)
		if h.offline() {
			seen.LastSeen = sim.Inspect(leader).Started.Add(-time.Hour)
		}
		recordHeartbeat(leader, h.id, seen)
		recordHeartbeat(followers[h.n%2], h.id, seen)
	}
}

// storeReports gives each voter every host's report.
func storeReports(ctx context.Context, t *testing.T, f *devfleet.Fleet, hosts []*simulatedHost) {
	var reports []*inventory.Signed
	var packer reportPacker
	packed := map[fleet.Digest][]byte{}
	for _, h := range hosts {
		report, contents, err := packer.pack(f.Credential().Fleet, h)
		testcheck.NoError(t, err)
		maps.Copy(packed, contents)
		signed, err := inventory.ParseReport(report.Sign(h.key))
		testcheck.NoError(t, err)
		reports = append(reports, signed)
	}

	store := func(voter *node.Node) error {
		facts := sim.QuorumPart[*inventorydb.DB](sim.Inspect(voter).Voter())
		for _, report := range reports {
			contents := map[fleet.Digest][]byte{}
			for _, digest := range inventory.Missing(report, nil, facts.Has) {
				contents[digest] = packed[digest]
			}
			if err := facts.Take(ctx, report, contents); err != nil {
				return err
			}
		}
		return nil
	}

	// The leader comes last, so that the others have nothing to copy from it.
	leader, followers := leaderAndFollowers(f)
	other := make(chan error)
	go func() { other <- store(followers[0]) }()
	testcheck.NoError(t, errors.Join(store(followers[1]), <-other))
	testcheck.NoError(t, store(leader))
}

// A reportPacker packs each content once: packing is slow, and hosts have most parts in common.
type reportPacker struct{ packed sync.Map }

func (p *reportPacker) pack(id fleet.ID, h *simulatedHost) (*inventory.Report, map[fleet.Digest][]byte, error) {
	now := time.Now().Truncate(time.Minute)
	report, contents := &inventory.Report{Fleet: id, Node: h.id, Made: now.UnixNano()}, map[fleet.Digest][]byte{}
	for name, content := range h.inventory(now) {
		pack, _ := p.packed.LoadOrStore(fmt.Sprint(content), sync.OnceValues(content.Pack))
		b, err := pack.(func() ([]byte, error))()
		if err != nil {
			return nil, nil, err
		}

		digest := fleet.Sum(b)
		contents[digest] = b
		report.Parts = append(report.Parts, inventoryspec.Part{Type: name, Digest: digest, Size: uint32(len(b)), Captured: report.Made})
	}
	slices.SortFunc(report.Parts, func(a, b inventoryspec.Part) int { return cmp.Compare(a.Type, b.Type) })
	return report, contents, nil
}

// leaderAndFollowers splits the voters. During an election, it treats an arbitrary one as the leader.
func leaderAndFollowers(f *devfleet.Fleet) (*node.Node, []*node.Node) {
	leader := cmp.Or(f.Leader(), f.Nodes()[0])
	return leader, slices.DeleteFunc(f.Nodes(), func(n *node.Node) bool { return n == leader })
}

// inventory returns the host's system, five packages and a patch scan. One host in seven
// lacks a security update.
func (h *simulatedHost) inventory(now time.Time) map[string]inventoryspec.Content {
	var packages []inventoryspec.Application
	for _, name := range []string{"bash", "curl", "openssh-server", "openssl", "systemd"} {
		packages = append(packages, inventoryspec.Application{
			Name: name, Version: "3.0.17", FullVersion: "3.0.17-1", Architecture: "amd64", Manager: "dpkg",
		})
	}

	var missing []inventoryspec.Patch
	if h.n%7 == 0 {
		missing = append(missing, inventoryspec.Patch{
			Title: "openssl", KBId: "openssl.amd64:3.0.18-1", Classification: "Security", Severity: "Important", State: "Missing",
			Version: "3.0.17-1", Since: now.Add(-240 * time.Hour), Level: "HIGH",
		})
	}

	parts := map[string]inventoryspec.Content{
		"AWS:Application": inventoryspec.Rows(packages),
		"AWS:InstanceInformation": inventoryspec.Rows([]inventoryspec.Instance{{
			AgentType: "fleet", AgentVersion: "dev", ComputerName: h.name, InstanceId: string(h.id), PlatformName: "Debian GNU/Linux",
			PlatformType: "Linux", PlatformVersion: "12", PlatformId: "debian", Architecture: "x86_64",
		}}),
	}

	if h.wasScanned() {
		n := inventoryspec.N(len(missing))
		parts["AWS:PatchCompliance"] = inventoryspec.Rows(missing)
		parts["AWS:PatchSummary"] = inventoryspec.Rows([]inventoryspec.PatchSummary{{
			BaselineId: "AWS-DebianDefaultPatchBaseline", Product: "Debian12", ScanFormat: "2", OperationType: "Scan",
			OperationStartTime: now.Add(-time.Minute), OperationEndTime: now, InstalledCount: "4", FailedCount: "0",
			MissingCount: n, SecurityNonCompliantCount: n, PendingCount: n,
		}})
	}
	maps.Copy(parts, h.more)
	return parts
}
