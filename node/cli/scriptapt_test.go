package cli

// The patch and snapshot scripts use the real apt and dpkg, confined to a directory, on a
// repository that the script generates. They need neither root nor a network.

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet/node/devfleet"
	"fleet/node/feature/patch"
)

var (
	aptPrograms = []string{"apt-get", "apt-cache", "apt-config", "apt-mark", "dpkg", "dpkg-deb", "dpkg-query"}
	gpgPrograms = []string{"gpg", "gpgconf", "gpgv"}
)

// hasTools reports whether this is a Linux machine with all of the programs. If FLEET_REQUIRE_TOOLS
// is set, a missing program is an error.
func hasTools(programs ...string) (bool, error) {
	for _, name := range programs {
		if _, err := exec.LookPath(name); err == nil && runtime.GOOS == "linux" {
			continue
		}
		if os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
			return false, fmt.Errorf("%s is not installed", name)
		}
		return false, nil
	}
	return true, nil
}

// An agent starts its own binary as the patch worker. For a fleet in the test process, that is the
// test binary, which acts as fleet only if it is called by that name (see TestMain).
func init() {
	isWorker := len(os.Args) == 3 && os.Args[1] == patch.WorkCommand
	if !isWorker || filepath.Base(os.Args[0]) == "fleet" {
		return
	}

	var order patch.Order
	text, err := os.ReadFile(os.Args[2])
	if err == nil {
		err = json.Unmarshal(text, &order)
	}
	if err != nil {
		log.Fatal(err)
	}
	if order.Root == "" {
		log.Fatal("a test must not patch this machine: use apthost, or set devfleet.Options.PatchRoot")
	}

	os.Args[0] = "fleet"
}

// scriptAptHost returns the command apthost. It starts a fleet of one Debian 12 host, node01, and
// points the script's FLEET_* variables at it. The packages are installed from the suite
// "bookworm". APTROOT is the host's root directory, where each package has its version in the file
// opt/NAME. With -pair, there is also node02, which shares that directory.
func scriptAptHost(t *testing.T) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		nodes := 1
		if len(args) > 0 && args[0] == "-pair" {
			nodes = 2
			args = args[1:]
		}
		if neg || len(args) == 0 {
			ts.Fatalf("usage: apthost [-pair] NAME=VERSION...")
		}

		host := aptHost{ts: ts, root: shortDir(t)}
		ts.Setenv("APTROOT", host.root)
		host.create()
		files := host.publish("bookworm", args)
		host.run(host.path("usr/bin/dpkg"), append([]string{"--install"}, files...)...)

		env, err := startFleetUntil(t, ts.Defer, devfleet.Options{
			Nodes:     nodes,
			PatchRoot: host.root,
			Inventory: true,

			// The other types would describe this machine.
			InventoryTypes: []string{"AWS:PatchSummary", "AWS:PatchCompliance", "Fleet:PatchChange", "Fleet:Association"},
		})
		ts.Check(err)
		scriptSource(ts, false, []string{env})
	}
}

// scriptAptSuite publishes a suite, and adds it to the sources of the script's apthost. The suite
// "bookworm-security" holds security updates.
func scriptAptSuite(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: aptsuite SUITE NAME=VERSION...")
	}
	currentAptHost(ts).publish(args[0], args[1:])
}

// scriptAptSign signs the published suites with a new key that the script's apthost trusts.
// Snapshots accept only signed repositories.
func scriptAptSign(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 0 {
		ts.Fatalf("usage: aptsign")
	}
	host := currentAptHost(ts)

	// The script's own directory is too long for the path of gpg-agent's socket.
	home := host.path("gpg")
	ts.Check(os.Mkdir(home, 0o700))
	defer host.run("gpgconf", "--homedir", home, "--kill", "gpg-agent")
	gpg := func(args ...string) {
		host.run("gpg", append([]string{"--homedir", home, "--batch"}, args...)...)
	}

	gpg("--passphrase", "", "--quick-gen-key", "test@example.org", "ed25519", "sign", "never")
	gpg("--output", host.path("etc/apt/trusted.gpg.d/test.gpg"), "--export")

	suites, err := filepath.Glob(host.path("mirror/dists/*"))
	ts.Check(err)
	for _, suite := range suites {
		gpg("--output", filepath.Join(suite, "InRelease"), "--clearsign", filepath.Join(suite, "Release"))
	}
}

// aptHost is a directory in which apt and dpkg work as if it were a host. It includes the mirror.
type aptHost struct {
	ts   *testscript.TestScript
	root string
}

func currentAptHost(ts *testscript.TestScript) aptHost {
	root := ts.Getenv("APTROOT")
	if root == "" {
		ts.Fatalf("run apthost first")
	}
	return aptHost{ts: ts, root: root}
}

const aptConfig = `Dir "%[1]s/";
Dir::State::status "%[1]s/var/lib/dpkg/status";
Dir::Bin::dpkg "%[1]s/usr/bin/dpkg";
APT::Sandbox::User "root";
APT::Architecture "amd64";
APT::Architectures { "amd64"; };
Acquire::Languages "none";
DPkg::Inhibit-Shutdown "false";
`

// create writes a system that has no packages.
func (h aptHost) create() {
	for _, dir := range []string{
		"etc/apt/apt.conf.d", "etc/apt/preferences.d", "etc/apt/trusted.gpg.d", "mirror/pool", "run",
		"var/cache/apt/archives/partial", "var/lib/apt/lists/partial", "var/lib/dpkg/info", "var/lib/dpkg/updates", "var/log/apt",
	} {
		h.ts.Check(os.MkdirAll(h.path(dir), 0o755))
	}
	h.write("etc/os-release", "ID=debian\nVERSION_ID=12\nVERSION_CODENAME=bookworm\n")
	h.write("etc/fleet/support-end", "* * none\n") // results must not depend on today's date
	h.write("var/lib/dpkg/status", "")
	h.write("apt.conf", fmt.Sprintf(aptConfig, h.root))

	// dpkg always reads the machine's configuration, and starts its status loggers with the "sh" on
	// the PATH. This one keeps them from running: needrestart's would write to /run.
	h.write("no-loggers/sh", "#!/bin/sh\nexec cat >/dev/null\n")

	// The agent finds only these wrappers, which confine the machine's programs to the directory.
	options := map[string]string{
		"dpkg":       "--root='" + h.root + "' --log=/dev/null --force-not-root,unsafe-io",
		"dpkg-query": "--admindir='" + h.path("var/lib/dpkg") + "'",
	}
	for _, name := range aptPrograms {
		program, err := exec.LookPath(name)
		h.ts.Check(err)

		env := fmt.Sprintf("APT_CONFIG='%s'", h.path("apt.conf"))
		if name == "dpkg" {
			env = fmt.Sprintf("PATH='%s':$PATH", h.path("no-loggers"))
		}
		h.write("usr/bin/"+name, fmt.Sprintf("#!/bin/sh\n%s exec '%s' %s \"$@\"\n", env, program, options[name]))
	}
}

const aptRelease = `Origin: Debian
Suite: %[1]s
Codename: %[1]s
Date: %[2]s
Components: main
Architectures: amd64
SHA256:
 %[3]x %[4]d main/binary-amd64/Packages
`

// publish writes a suite of NAME=VERSION packages, adds it to the sources, and returns their files.
func (h aptHost) publish(suite string, packages []string) (files []string) {
	var index string
	for _, spec := range packages {
		file, entry := h.build(spec)
		files = append(files, file)
		index += entry
	}

	date := time.Now().Add(-time.Hour).UTC().Format(time.RFC1123)
	release := fmt.Sprintf(aptRelease, suite, date, sha256.Sum256([]byte(index)), len(index))
	h.write("mirror/dists/"+suite+"/main/binary-amd64/Packages", index)
	h.write("mirror/dists/"+suite+"/Release", release)

	source := fmt.Sprintf("deb [trusted=yes arch=amd64] file:%s %s main\n", h.path("mirror"), suite)
	h.write("etc/apt/sources.list.d/"+suite+".list", source)
	return files
}

const debControl = `Package: %s
Version: %s
Architecture: all
Maintainer: Test <test@example.org>
Description: test
`

// build adds the package NAME=VERSION to the mirror's pool, and returns its file and index entry.
// Its dependencies can follow a semicolon.
func (h aptHost) build(spec string) (file, entry string) {
	spec, depends, _ := strings.Cut(spec, ";")
	name, version, ok := strings.Cut(spec, "=")
	if !ok {
		h.ts.Fatalf("invalid package %q: expected NAME=VERSION", spec)
	}

	tree := "build/" + spec
	control := fmt.Sprintf(debControl, name, version)
	if depends != "" {
		control += "Depends: " + depends + "\n"
	}
	h.write(tree+"/DEBIAN/control", control)
	h.write(tree+"/opt/"+name, version+"\n")

	// Without --nocheck, a strict umask would make dpkg-deb reject the directory.
	inMirror := fmt.Sprintf("pool/%s_%s_all.deb", name, version)
	file = h.path("mirror/" + inMirror)
	h.run("dpkg-deb", "--nocheck", "-Znone", "--build", h.path(tree), file)

	deb, err := os.ReadFile(file)
	h.ts.Check(err)
	entry = fmt.Sprintf("%sFilename: %s\nSize: %d\nSHA256: %x\n\n", control, inMirror, len(deb), sha256.Sum256(deb))
	return file, entry
}

func (h aptHost) path(name string) string { return filepath.Join(h.root, name) }

// write creates an executable file and its directories.
func (h aptHost) write(name, text string) {
	// A process that another script forks now would inherit the open file, and running the file
	// would then fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	h.ts.Check(os.MkdirAll(filepath.Dir(h.path(name)), 0o755))
	h.ts.Check(os.WriteFile(h.path(name), []byte(text), 0o755))
}

// run runs a program, which must succeed.
func (h aptHost) run(program string, args ...string) {
	cmd := exec.Command(program, args...)

	// dpkg requires ldconfig, which may not be on an ordinary user's PATH.
	cmd.Env = []string{"PATH=" + os.Getenv("PATH") + ":/usr/sbin:/sbin", "HOME=" + h.root}
	if out, err := cmd.CombinedOutput(); err != nil {
		h.ts.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}
