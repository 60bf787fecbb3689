//go:build linux

package lab

// This file builds a lab: a network of simulated hosts on one Linux machine. Three scripts do the
// system work. world.sh creates the outer namespaces that contain all hosts, host.sh sets up one host,
// and clean.sh removes everything.

import (
	_ "embed" // the scripts
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

var (
	//go:embed clean.sh
	cleanScript []byte
	//go:embed world.sh
	worldScript []byte
	//go:embed host.sh
	hostScript []byte
)

// Families selects the hosts' IP address families.
type Families string

// Values of Options.Families.
const (
	Both     Families = "46"
	IPv4Only Families = "4"
	IPv6Only Families = "6"
)

// Options configures a lab. Zero values select the defaults.
type Options struct {
	Hosts    int      // how many, at most 200; default 3
	Names    []string // names of the first hosts, at most 12 characters; default host1, host2, ...
	Families Families // default Both

	// Systemd runs systemd as each host's init process, so that services can be installed.
	// Otherwise init is an idle shell.
	Systemd bool

	// Clocks installs a fleet whose clock SkewClock can set. It differs from
	// the real one in time.Now alone.
	Clocks bool

	// Binary is a fleet to install instead of one built from this tree.
	Binary string

	// Roots gives hosts, by name, the files of another system instead of the machine's; see Bed.
	Roots map[string]string

	// Disk is the size of each host's /var/lib/fleet in bytes; default 64 MiB.
	Disk int64

	// Images is a directory for the hosts' disks, which are otherwise in memory. Disk is then the
	// size of a host's only file system.
	Images string
}

// Lab is a set of networked hosts. Its methods fail the test on infrastructure errors. Call
// them from the test's goroutine, or from goroutines that the test waits for.
type Lab struct {
	t    testing.TB
	name string // fleetlab-PID-N
	dir  string // /run/NAME
	opts Options

	groups []string // the lab's directory in every hierarchy
	world  int      // PID of the outer namespace's init process
	hosts  []*Host

	closing sync.Once
	alive   *os.File // closing this pipe, or exiting, triggers clean.sh
	cleaner *exec.Cmd
	running sync.WaitGroup // goroutines that wait for child processes

	mu   sync.Mutex // guards:
	logs []string   // log files, in start order
}

var counter atomic.Int64 // labs of this process

// New builds a lab and its hosts, booted and reachable. It is removed when the
// test ends, however it ends.
func New(t testing.TB, opts Options) *Lab {
	t.Helper()
	need := []string{}
	if opts.Systemd {
		need = append(need, "/lib/systemd/systemd")
	}
	Require(t, need...)

	if opts.Hosts == 0 {
		opts.Hosts = 3
	}
	if opts.Hosts > 200 || len(opts.Names) > opts.Hosts {
		t.Fatalf("lab: %d hosts and %d names: at most 200, and no more names than hosts", opts.Hosts, len(opts.Names))
	}
	if opts.Families == "" {
		opts.Families = Both
	}
	if opts.Disk == 0 {
		opts.Disk = 64 << 20
	}

	l := &Lab{t: t, opts: opts, name: fmt.Sprintf("fleetlab-%d-%d", os.Getpid(), counter.Add(1))}
	l.dir = "/run/" + l.name
	binary := opts.Binary
	if binary == "" {
		binary = Build(t, opts.Clocks)
	}

	// Register the cleanup first, because each of the next steps can end the test.
	t.Cleanup(l.Close)
	l.prepare(binary)
	l.startOuterNamespaces()

	for i := range opts.Hosts {
		name := fmt.Sprintf("host%d", i+1)
		if i < len(opts.Names) {
			name = opts.Names[i]
		}
		l.hosts = append(l.hosts, &Host{lab: l, name: name, number: i + 1})
	}
	l.writeHosts()
	l.each(func(h *Host) {
		h.install()
		h.Boot()
	})
	return l
}

// prepare creates the lab's directory and cgroups. It starts the cleanup process before
// creating the cgroups, so that they cannot leak.
func (l *Lab) prepare(binary string) {
	l.t.Helper()
	l.check(os.Mkdir(l.dir, 0o700))
	for name, script := range map[string][]byte{"clean.sh": cleanScript, "world.sh": worldScript, "host.sh": hostScript} {
		l.check(os.WriteFile(l.path(name), script, 0o700))
	}
	l.check(os.Mkdir(l.path("disks"), 0o700))
	l.check(os.Mkdir(l.path("logs"), 0o700))

	l.startCleaner()
	l.createGroups()
	l.check(copyFile(binary, l.path("fleet"), 0o755))
}

// writeHosts writes the shared /etc/hosts, so that hosts can resolve each other's names.
func (l *Lab) writeHosts() {
	l.t.Helper()
	var b strings.Builder
	b.WriteString("127.0.0.1 localhost\n::1 localhost\n")
	for _, h := range l.hosts {
		for _, a := range h.Addresses() {
			fmt.Fprintf(&b, "%s %s\n", a, h.name)
		}
	}
	l.check(os.WriteFile(l.path("hosts"), []byte(b.String()), 0o644))
}

// Hosts are all hosts, in the order of their numbers.
func (l *Lab) Hosts() []*Host { return slices.Clone(l.hosts) }

// Host is the host of that name.
func (l *Lab) Host(name string) *Host {
	l.t.Helper()
	for _, h := range l.hosts {
		if h.name == name {
			return h
		}
	}
	l.t.Fatalf("lab: there is no host %q", name)
	return nil
}

// Name returns the name used for the lab's cgroups and directory.
func (l *Lab) Name() string { return l.name }

// In directs failures to a subtest until it finishes. Subtests that share a lab must call it
// first, and must not run in parallel.
func (l *Lab) In(t testing.TB) {
	outer := l.t
	l.t = t
	t.Cleanup(func() { l.t = outer })
}

// each calls do for every host, up to four at a time.
func (l *Lab) each(do func(*Host)) {
	l.t.Helper()
	var wg sync.WaitGroup
	slots := make(chan struct{}, 4)
	for _, h := range l.hosts {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			do(h)
		})
	}
	wg.Wait()

	if l.t.Failed() {
		// Fatal in a worker goroutine does not stop the test's goroutine.
		l.t.FailNow()
	}
}

func (l *Lab) path(name string) string { return filepath.Join(l.dir, name) }

func (l *Lab) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatalf("lab: %v", err)
	}
}

func copyFile(from, to string, mode os.FileMode) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()

	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	if cerr := out.Close(); err == nil {
		err = cerr
	}
	return err
}
