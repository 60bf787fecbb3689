//go:build linux

package lab

import (
	"bytes"
	"context"
	_ "embed" // the scripts
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/sleep"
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

// waitLimit is a generous timeout for quick operations. It only affects how soon a broken lab
// is detected.
const waitLimit = 60 * time.Second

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

// Require skips the test if this machine cannot run a lab. With LAB=1 it fails the test instead.
func Require(t testing.TB, tools ...string) {
	t.Helper()
	if missing := Missing(tools...); missing != "" {
		if os.Getenv("LAB") != "" {
			t.Fatal(missing)
		}
		t.Skip(missing)
	}
}

// debianPackages names the packages that provide each tool.
var debianPackages = map[string]string{
	"/lib/systemd/systemd": "systemd dbus",
	"/usr/bin/python3":     "python3",
	"/usr/sbin/haproxy":    "haproxy",
	"/usr/sbin/sshd":       "openssh-server",
	"apt-ftparchive":       "apt-utils",
	"clush":                "clustershell",
	"createrepo_c":         "createrepo-c",
	"curl":                 "curl",
	"debootstrap":          "debootstrap",
	"dnf":                  "dnf",
	"dpipe":                "vdeplug",
	"dpkg-deb":             "dpkg",
	"ip":                   "iproute2",
	"jq":                   "jq",
	"needrestart":          "needrestart",
	"nft":                  "nftables",
	"nsenter":              "util-linux",
	"qemu-system-x86_64":   "qemu-system-x86",
	"rpmbuild":             "rpm",
	"scp":                  "openssh-client",
	"setpriv":              "util-linux",
	"socat":                "socat",
	"tc":                   "iproute2",
	"tmux":                 "tmux",
	"unshare":              "util-linux",
	"prometheus":           "prometheus",
	"promtool":             "prometheus",
	"wirefilter":           "vde-wirefilter",
}

// Missing describes the unmet requirements for a lab, or returns "".
func Missing(tools ...string) string {
	if os.Geteuid() != 0 {
		return "the lab needs root: namespaces, mounts and control groups"
	}

	var lacks []string
	for _, tool := range append([]string{"ip", "tc", "nft", "unshare", "nsenter", "setpriv"}, tools...) {
		if _, err := exec.LookPath(tool); err != nil {
			lacks = append(lacks, fmt.Sprintf("%s (Debian: apt-get install %s)", tool, debianPackages[tool]))
		}
	}
	if len(lacks) > 0 {
		return "the lab needs " + strings.Join(lacks, ", ")
	}

	for _, dir := range []string{"/etc", "/usr", "/var"} {
		if isMountPoint(dir) {
			return "the lab uses an overlay of /, but " + dir + " is a separate file system"
		}
	}
	return ""
}

func isMountPoint(dir string) bool {
	b, err := os.ReadFile("/proc/self/mounts")
	return err == nil && bytes.Contains(b, []byte(" "+dir+" "))
}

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

// startCleaner starts clean.sh, which removes the lab once l.alive is closed.
func (l *Lab) startCleaner() {
	l.t.Helper()
	r, w, err := os.Pipe()
	l.check(err)
	// Pass the script as an argument, because it deletes its own file. A separate session protects
	// it from Ctrl-C.
	l.cleaner = exec.Command("/bin/sh", "-c", string(cleanScript), "clean.sh", "--on-eof", l.name)
	l.cleaner.Stdin = r
	l.cleaner.Stderr = os.Stderr
	l.cleaner.Dir = "/"
	l.cleaner.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	l.check(l.cleaner.Start())
	r.Close()
	l.alive = w
}

// createGroups creates the lab's cgroup in each hierarchy, and lists the hierarchies in a file
// for host.sh.
func (l *Lab) createGroups() {
	l.t.Helper()
	mounted, err := hierarchies()
	l.check(err)

	var list strings.Builder
	for _, h := range mounted {
		group := filepath.Join(h.own, l.name)
		l.check(os.Mkdir(group, 0o755))
		l.groups = append(l.groups, group)
		fmt.Fprintln(&list, h.kind, h.at, h.options)
	}
	l.check(os.WriteFile(l.path("hierarchies"), []byte(list.String()), 0o600))
}

// hierarchy is a mounted tree of control groups.
type hierarchy struct {
	kind    string // cgroup or cgroup2
	at      string // where it is mounted
	options string // mount options
	own     string // directory of the group that this process is in
}

// hierarchies returns the cgroup hierarchies used to track, limit and freeze the hosts'
// processes. Others, such as cpuset, would need configuration first.
func hierarchies() ([]hierarchy, error) {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return nil, err
	}
	own, err := ownGroups()
	if err != nil {
		return nil, err
	}

	var list []hierarchy
	for line := range strings.Lines(string(mounts)) {
		h, controller, ok := parseHierarchy(line)
		if !ok {
			continue
		}
		h.own = filepath.Join(h.at, own[controller])
		if _, err := os.Stat(h.own); err != nil {
			h.own = h.at // this process is in a container; its group is the root here
		}
		list = append(list, h)
	}

	if len(list) == 0 {
		return nil, fmt.Errorf("no control groups are mounted below /sys/fs/cgroup")
	}
	return list, nil
}

// ownGroups returns the path of this process's cgroup for each controller, such as "pids" or
// "name=systemd". The key for version 2 is "".
func ownGroups() (map[string]string, error) {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}

	own := map[string]string{}
	for line := range strings.Lines(string(groups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // ID, controllers and path
		if len(fields) != 3 {
			continue
		}
		for controller := range strings.SplitSeq(fields[1], ",") {
			own[controller] = fields[2]
		}
	}
	return own, nil
}

var usedControllers = []string{"name=systemd", "pids", "memory", "cpu", "cpuacct", "freezer"}

// parseHierarchy parses a line of /proc/self/mounts, and also returns the hierarchy's key in
// ownGroups. It returns false for a mount that the lab does not use. For example, this line has
// the key "pids":
//
//	cgroup /sys/fs/cgroup/pids cgroup rw,nosuid,pids 0 0
func parseHierarchy(line string) (h hierarchy, controller string, ok bool) {
	fields := strings.Fields(line) // device, mount point, type and options
	if len(fields) < 4 || !strings.HasPrefix(fields[1], "/sys/fs/cgroup") {
		return h, "", false
	}
	h = hierarchy{kind: fields[2], at: fields[1]}
	if h.kind == "cgroup2" {
		return h, "", true
	}
	if h.kind != "cgroup" {
		return h, "", false
	}

	// In version 1, the mount options name the controllers.
	var controllers []string
	for option := range strings.SplitSeq(fields[3], ",") {
		if slices.Contains(usedControllers, option) {
			controllers = append(controllers, option)
		}
	}
	if len(controllers) == 0 {
		return h, "", false
	}

	// Controllers that are mounted together share their groups, so any of them works as the key.
	controller = controllers[len(controllers)-1]
	h.options = strings.Join(controllers, ",")
	if controller == "name=systemd" {
		h.options = "none," + h.options // this hierarchy has a name, but no real controller
	}
	return h, controller, true
}

// startOuterNamespaces starts the outer namespaces, and waits until they are ready.
func (l *Lab) startOuterNamespaces() {
	l.t.Helper()
	cmd := l.commandInCgroups(l.groups, "unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--propagation", "private",
		"/bin/sh", l.path("world.sh"), l.dir)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	ended := l.start(cmd)

	l.waitFor("the lab's namespaces", func() bool {
		select {
		case <-ended:
			l.t.Fatalf("lab: world.sh exited: %s", stderr.String())
		default:
		}
		_, err := os.Stat(l.path("ready"))
		return err == nil
	})

	l.world = firstChildPID(cmd.Process.Pid)
	if l.world == 0 {
		l.t.Fatal("lab: cannot find the process of world.sh")
	}
}

// commandInCgroups is a command that runs in the given control groups.
func (l *Lab) commandInCgroups(groups []string, args ...string) *exec.Cmd {
	// The shell moves itself into each group in $1, and then executes the remaining arguments. When a
	// host's systemd reloads, it removes empty groups, including the "login" group in which commands
	// run. The script therefore recreates that group, up to ten times.
	const join = `for g in $1; do
	tries=0
	until { echo $$ >"$g/cgroup.procs"; } 2>/dev/null; do
		if [ "${g##*/}" != login ] || [ $((tries += 1)) -gt 10 ]; then
			echo "lab: cannot join $g" >&2
			exit 125
		fi
		mkdir "$g" 2>/dev/null
	done
done; shift; exec "$@"`

	cmd := exec.Command("/bin/sh", append([]string{"-c", join, "sh", strings.Join(groups, " ")}, args...)...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8"}
	cmd.Dir = "/"
	return cmd
}

// start starts cmd and reaps it in the background. The channel is closed when it exits.
func (l *Lab) start(cmd *exec.Cmd) <-chan struct{} {
	l.t.Helper()
	// Only the test gets Ctrl-C, so that the lab is removed in order.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	l.check(cmd.Start())
	ended := make(chan struct{})
	l.running.Go(func() {
		defer close(ended)
		_ = cmd.Wait() // the result is in cmd.ProcessState
	})
	return ended
}

// firstChildPID is the first child of a process, or 0.
func firstChildPID(pid int) int {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return 0
	}
	for f := range strings.FieldsSeq(string(b)) {
		if n, err := strconv.Atoi(f); err == nil {
			return n
		}
	}
	return 0
}

// outerNamespaceCommand returns a command that runs in the outer namespaces and the given control groups.
func (l *Lab) outerNamespaceCommand(groups []string, args ...string) *exec.Cmd {
	enter := []string{"nsenter", "-t", strconv.Itoa(l.world), "-m", "-n", "-p", "--"}
	return l.commandInCgroups(groups, append(enter, args...)...)
}

// runInOuterNamespaces runs a command in the outer namespaces, which contain the bridge.
func (l *Lab) runInOuterNamespaces(stdin string, args ...string) {
	l.t.Helper()
	cmd := l.outerNamespaceCommand(l.groups, args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		l.t.Fatalf("lab: %s: %v\n%s%s", strings.Join(args, " "), err, stdin, out)
	}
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

// Wait waits until a condition holds, and fails the test when it takes longer
// than the limit.
func (l *Lab) Wait(what string, limit time.Duration, holds func() bool) {
	l.t.Helper()
	if !poll(limit, holds) {
		l.t.Fatalf("lab: waited %v for: %s", limit, what)
	}
}

// poll reports whether a condition became true within the limit. The pause between
// checks grows with the wait, because a check on a host starts six or more programs.
func poll(limit time.Duration, holds func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	began := time.Now()
	for !holds() {
		if ctx.Err() != nil {
			return false
		}
		const minPause, maxPause = 50 * time.Millisecond, 500 * time.Millisecond
		pause := minPause + time.Since(began)/10
		sleep.For(ctx, min(pause, maxPause))
	}
	return true
}

func (l *Lab) waitFor(what string, holds func() bool) {
	l.t.Helper()
	l.Wait(what, waitLimit, holds)
}

// SaveLogs copies the output of everything that was started, and the journal
// of hosts with systemd, into a directory.
func (l *Lab) SaveLogs(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	l.mu.Lock()
	logs := slices.Clone(l.logs)
	l.mu.Unlock()
	for _, from := range logs {
		if err := copyFile(from, filepath.Join(dir, filepath.Base(from)), 0o644); err != nil {
			return err
		}
	}

	if !l.opts.Systemd {
		return nil
	}
	for _, h := range l.hosts {
		if h.pid() == 0 {
			continue // powered off
		}
		r := h.Run("journalctl", "--no-pager", "-q")
		if err := os.WriteFile(filepath.Join(dir, h.name+".journal"), []byte(r.Stdout), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Close removes the lab. New registers it as a cleanup, but it may be called earlier. After a
// failure it saves the logs to LAB_LOGS, or prints their last lines.
func (l *Lab) Close() {
	l.closing.Do(func() {
		if l.t.Failed() && l.world != 0 {
			l.reportLogs()
		}
		if l.alive == nil {
			_ = os.RemoveAll(l.dir) // nothing else was created
			return
		}

		// The cleaner removes the lab once this pipe is closed.
		l.alive.Close()
		if err := l.cleaner.Wait(); err != nil {
			l.t.Errorf("lab: clean.sh: %v", err)
		}
		l.running.Wait()
		if left := l.leftovers(); len(left) > 0 {
			l.t.Errorf("lab: left behind: %s", strings.Join(left, ", "))
		}
	})
}

// leftovers returns the lab's cgroups and directory if they still exist.
func (l *Lab) leftovers() (found []string) {
	for _, p := range append(slices.Clone(l.groups), l.dir) {
		if _, err := os.Lstat(p); err == nil {
			found = append(found, p)
		}
	}
	return found
}

// reportLogs saves or prints the logs of a failed test.
func (l *Lab) reportLogs() {
	if dir := os.Getenv("LAB_LOGS"); dir != "" {
		dir = filepath.Join(dir, strings.ReplaceAll(l.t.Name(), "/", "_"))
		if err := l.SaveLogs(dir); err != nil {
			l.t.Logf("lab: logs: %v", err)
		}
		l.t.Logf("lab: logs are in %s", dir)
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range l.logs {
		b, err := os.ReadFile(name)
		if err != nil || len(b) == 0 {
			continue
		}
		lines := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
		last := lines[max(0, len(lines)-20):]
		l.t.Logf("lab: end of %s:\n%s", filepath.Base(name), strings.Join(last, "\n"))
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
