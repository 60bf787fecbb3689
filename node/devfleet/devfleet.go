// Package devfleet runs a whole fleet in one process on loopback, with real nodes,
// certificates and on-disk Raft. It follows the same steps as an operator: init, activation,
// join and quorum add. It implements "fleet dev", and tests and benchmarks use it to exercise
// production code.
package devfleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/system/process"
)

// Options configures the fleet.
type Options struct {
	Dir     string // parent of all data; must be empty or absent
	Nodes   int    // 1 to MaxNodes
	Quorum  int    // voters: 1, 3 or 5, at most Nodes
	Name    string // fleet name; defaults to "dev"
	Version string
	Logger  *slog.Logger
	Starter process.Starter // nil starts real processes
	Address netip.Addr      // where the nodes listen; 127.0.0.1 when it is not set
	Timing  *node.Timing    // nil selects short timeouts up to fastNodes, and long ones above

	AskFrom int // see node.Config.AskFrom

	// Parameters is the first node's parameter endpoint for applications. Empty disables it.
	Parameters string

	// Auditors are the recipients of session recordings. Empty disables recording.
	Auditors []age.Recipient

	// Inventory makes each node report this machine's inventory. Custom patterns and types are
	// read from "inventory" in the node's data directory.
	Inventory bool

	// Home is the home directory of commands and sessions. The default is an empty directory, so that
	// a test's shells neither run the user's profile nor write to their history.
	Home string

	InventoryTypes []string // see node.Config.InventoryTypes
	PatchRoot      string   // see node.Config.PatchRoot; all nodes share it
	Program        string   // see node.Config.Program

	// Progress, if not nil, receives progress messages.
	Progress func(line string)
}

// Limits of a fleet in one process.
const (
	MaxNodes = 1000

	// fastNodes is the largest fleet that uses short timeouts. With 100 nodes on two busy cores,
	// short timeouts cause false failure detection and repeated elections.
	fastNodes = 20
	crowdedGC = 400 // GC percent; see reduceGC

	filesPerNode = 64 // measured: 22 when idle, 36 after several commands to 500 nodes

	joinsAtOnce  = 8
	maxTries     = 5
	readyTimeout = 2 * time.Minute // plus one second per node
	heartbeat    = 2 * time.Second // for fleets of up to fastNodes
)

// Fleet is a running fleet.
type Fleet struct {
	opts Options
	cred identity.Credential
	root string // root-key file

	cgroups   *process.Cgroups // shared by all nodes; each command gets its own cgroup
	restoreGC func()           // restores the GC percent

	mu    sync.Mutex // guards nodes
	nodes []*node.Node
}

// Start starts a fleet and waits until every host has contacted the quorum and the requested
// number of voters is reached. If it fails, it stops the nodes that it has started.
func Start(ctx context.Context, o Options) (*Fleet, error) {
	o.setDefaults()
	if err := o.check(); err != nil {
		return nil, err
	}

	// Commands that run as other users must traverse the directory. Secret files have their own
	// restrictive modes.
	if err := errors.Join(os.MkdirAll(o.Dir, 0o711), os.Chmod(o.Dir, 0o711)); err != nil {
		return nil, fmt.Errorf("create %s: %w", o.Dir, err)
	}
	if o.Home == "" {
		o.Home = filepath.Join(o.Dir, "home")
		if err := os.Mkdir(o.Home, 0o700); err != nil {
			return nil, fmt.Errorf("create the home directory: %w", err)
		}
	}

	f := &Fleet{opts: o, root: filepath.Join(o.Dir, "root.key"), cgroups: process.OpenCgroups(), restoreGC: func() {}}
	if err := f.startNodes(ctx); err != nil {
		stopErr := f.Stop(context.WithoutCancel(ctx))
		return nil, errors.Join(err, stopErr)
	}
	return f, nil
}

// startNodes starts the first node, joins the others to it, and promotes the voters.
func (f *Fleet) startNodes(ctx context.Context) error {
	if f.opts.Nodes > fastNodes {
		f.restoreGC = reduceGC()
		if err := f.raiseFileLimit(); err != nil {
			return err
		}
	}

	if err := f.bootstrap(ctx); err != nil {
		return fmt.Errorf("first node: %w", err)
	}
	c, err := client.Open(ctx, f.cred, client.Options{})
	if err != nil {
		return err
	}
	defer c.Close()

	if f.opts.Nodes > 1 {
		if err := f.joinAll(ctx, c); err != nil {
			return err
		}
	}
	if f.opts.Quorum > 1 {
		if err := f.addVoters(ctx, c); err != nil {
			return fmt.Errorf("add voters: %w", err)
		}
		f.cred.Addresses = f.voterAddresses()
	}
	return nil
}

// reduceGC makes garbage collection about as infrequent as if each node had its own process,
// unless GOGC is set. The setting is process-wide, and undo restores it.
func reduceGC() (undo func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	previous := debug.SetGCPercent(crowdedGC)
	return func() { debug.SetGCPercent(previous) }
}

// raiseFileLimit raises the open file limit, and warns if the nodes may still exceed it. Most of
// their descriptors are connections to each other.
func (f *Fleet) raiseFileLimit() error {
	need := uint64(f.opts.Nodes) * filesPerNode
	limit, err := allowFiles(need)
	if err != nil {
		return fmt.Errorf("open file limit: %w", err)
	}
	if limit < need {
		f.opts.Progress(fmt.Sprintf("warning: %d nodes may need %d open files, but the limit is %d: see ulimit -Hn", f.opts.Nodes, need, limit))
	}
	return nil
}

func (o *Options) setDefaults() {
	o.Name = cmp.Or(o.Name, "dev")
	if !o.Address.IsValid() {
		o.Address = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	if o.Timing == nil {
		o.Timing = &node.Timing{Crowded: true}
		if o.Nodes <= fastNodes {
			o.Timing = &node.Timing{Heartbeat: heartbeat, Fast: true}
		}
	}
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
}

func (o *Options) check() error {
	if o.Nodes < 1 || o.Nodes > MaxNodes {
		return fleet.Errorf(fleet.Invalid, "invalid node count %d: must be between 1 and %d", o.Nodes, MaxNodes)
	}
	validQuorum := o.Quorum == 1 || o.Quorum == 3 || o.Quorum == 5
	if !validQuorum || o.Quorum > o.Nodes {
		return fleet.Errorf(fleet.Invalid, "cannot run %d voters on %d nodes: the voter count must be 1, 3 or 5, and at most the node count", o.Quorum, o.Nodes)
	}
	entries, err := os.ReadDir(o.Dir)
	if err == nil && len(entries) > 0 {
		return fleet.Errorf(fleet.Conflict, "%s is not empty", o.Dir).WithHint("specify a new directory with --dir DIR")
	}
	return nil
}

// Credential returns the operator's credential.
func (f *Fleet) Credential() identity.Credential { return f.cred }

// RootKeyFile returns the path of the root key file.
func (f *Fleet) RootKeyFile() string { return f.root }

// Nodes returns the running nodes sorted by name, so the voters come first.
func (f *Fleet) Nodes() []*node.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(slices.Values(f.nodes), func(a, b *node.Node) int {
		return cmp.Compare(parseNodeIndex(a.Name()), parseNodeIndex(b.Name()))
	})
}

// Leader returns the current leader, or nil if there is none.
func (f *Fleet) Leader() *node.Node {
	for _, n := range f.Nodes() {
		if n.Leads() {
			return n
		}
	}
	return nil
}

// AwaitLeader is Leader, but waits for an election to end. It returns nil if ctx ends first.
func (f *Fleet) AwaitLeader(ctx context.Context) *node.Node {
	for {
		if n := f.Leader(); n != nil {
			return n
		}
		if !sleep.For(ctx, 10*time.Millisecond) {
			return nil
		}
	}
}

// WriteEnv atomically writes DIR/env, which has shell exports that point the CLI at this
// fleet, and returns its path.
func (f *Fleet) WriteEnv() (string, error) {
	path := filepath.Join(f.opts.Dir, "env")
	cred := filepath.Join(f.opts.Dir, "operator.credential")
	if err := identity.SaveCredential(cred, f.cred); err != nil {
		return "", err
	}
	text := fmt.Sprintf("export FLEET_ADDRESS=%s\nexport FLEET_CREDENTIAL=%s\nexport FLEET_SOCKET=%s\n",
		quote(strings.Join(f.cred.Addresses, ",")), quote(cred), quote(filepath.Join(f.dataDir(1), "fleet.sock")))
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		return "", err
	}
	return path, os.Rename(path+".new", path)
}

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// Stop stops all nodes concurrently.
func (f *Fleet) Stop(ctx context.Context) error {
	defer f.restoreGC()
	nodes := f.Nodes()
	failures := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { failures[i] = n.Stop(ctx) })
	}
	wg.Wait()
	return errors.Join(failures...)
}
