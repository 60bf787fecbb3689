package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/rogpeppe/go-internal/txtar"
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/console"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/sysfile"
)

// The scripts in testdata/script run the real binary as a process, with real exit codes,
// streams, environment, files and terminals. Each command has a script named after it
// (TestEveryCommandHasAScript). Unless they start their own, scripts share one fleet of three
// hosts, so a script may label, add and remove only objects that it created. They run
// concurrently as one operator, so "last" may be another script's command. The scripts sso-*
// and login-sso share a second fleet of one host, which has their providers. The scripts
// bundle-* and snapshot-* share a third fleet of two hosts. Those that use "fleet bundle signer"
// run one at a time, because an import depends on the earlier snapshots, and must remove their
// snapshots and signers. The scripts cve-* and hardening-* share a fourth fleet of one host, which
// reports this machine's inventory. Those of each noun run one at a time, and must remove their data.
//
// In addition to testscript's own commands, scripts can use:
//
//	exits CODE PROGRAM ARGS...     requires the exit code CODE
//	until PATTERN PROGRAM ARGS...  retries until stdout matches
//	await FILE                     waits until FILE exists
//	source FILE                    loads the exports in FILE, like a shell's "."
//	capture NAME                   sets NAME to the trimmed stdout of the last program
//	idp                            starts an OIDC provider: see scriptProvider
//	browser [-paste] USER GROUP... logs in at the next link: see scriptBrowser
//	bundle DIR PACKAGE...          writes a bundle without apt or dnf: see scriptBundle
//	package DIR VERSION            writes a software package: see scriptPackage
//	osv FILE RELEASE DAYS CVE...   writes advisories: see scriptOSV
//	apthost NAME=VERSION...        switches to a new fleet with a confined apt: see scriptAptHost
//	aptsuite SUITE NAME=VERSION... publishes packages for that fleet: see scriptAptSuite
//	aptsign                        signs the published suites: see scriptAptSign
//
// and the variables DEV (the shared fleet's directory), DOCS (the manual), PORT (a free port)
// and FLEET_* for that fleet. SCAP is a small data stream. The condition [console] holds if the
// web console was built. [debian] holds on a numbered Debian release, whose number is in DEBIAN.
// [apt] holds if apthost can run, [gpg] if aptsign can, and [sudo] if sudo needs no password.

const scriptDir = "testdata/script"

var ownProcesses = flag.Bool("processes", false, "start a process for every command of the CLI scripts")

func TestScripts(t *testing.T) {
	quick, _ := splitScripts(t)
	runScripts(t, quick)
}

func TestScenarioScripts(t *testing.T) {
	testcheck.Long(t)
	_, scenarios := splitScripts(t)
	runScripts(t, scenarios)
}

// splitScripts separates the script of each command from the scenarios, which have other names.
func splitScripts(t *testing.T) (quick, scenarios []string) {
	ofCommand := map[string]bool{}
	leaves(commandTree(newWorld(t).Env), nil, func(path []*cli.Command) {
		ofCommand[strings.Join(commandWords(path), "-")] = true
	})

	for _, file := range scriptsIn(t, scriptDir) {
		if ofCommand[scriptName(file)] {
			quick = append(quick, file)
		} else {
			scenarios = append(scenarios, file)
		}
	}
	return quick, scenarios
}

func scriptsIn(t *testing.T, dir string) []string {
	files, err := filepath.Glob(filepath.Join(dir, "*.txtar"))
	testcheck.NoError(t, err)
	return files
}

// scriptName is "node-ls" for testdata/script/node-ls.txtar.
func scriptName(file string) string {
	return strings.TrimSuffix(filepath.Base(file), ".txtar")
}

func readScript(t *testing.T, file string) *txtar.Archive {
	archive, err := txtar.ParseFile(file)
	testcheck.NoError(t, err)
	return archive
}

func writeScript(t *testing.T, file string, archive *txtar.Archive) {
	testcheck.NoError(t, os.WriteFile(file, txtar.Format(archive), 0o600))
}

// runScripts runs scripts against a new fleet.
func runScripts(t *testing.T, files []string) {
	t.Parallel()
	texts := map[string]string{}
	for _, file := range files {
		texts[scriptName(file)] = string(txtar.Format(readScript(t, file)))
	}

	// -update must write to the originals.
	var workers *workerPool
	if !*ownProcesses && !*update {
		workers = newWorkerPool(t)
		files = forWorkers(t, files)
	}

	env, err := startScriptFleet(t, 3, false)
	if err != nil {
		t.Fatal(err)
	}
	signOnEnv := sync.OnceValues(func() (string, error) { return startScriptFleet(t, 1, false) })
	snapshotEnv := sync.OnceValues(func() (string, error) { return startScriptFleet(t, 2, false) })
	securityEnv := sync.OnceValues(func() (string, error) { return startScriptFleet(t, 1, true) })
	packageEnv := sync.OnceValues(func() (string, error) { return startScriptFleet(t, 1, true) })
	docs, err := filepath.Abs("../../docs")
	if err != nil {
		t.Fatal(err)
	}
	testcheck.ChildInput(t, filepath.Join(docs, "configure/configuration-as-code.md"))
	scap := testcheck.ChildInput(t, "../spec/scap/testdata/ds.xml")

	// Serializes the operator scripts: some add administrators, and others assume that "dev" is
	// the only one.
	var administrators sync.Mutex
	var snapshots sync.Mutex
	security := map[string]*sync.Mutex{"cve": {}, "hardening": {}}
	var providers sync.Map // *oidctest.Server by issuer
	testscript.Run(t, testscript.Params{
		Files: files, UpdateScripts: *update, RequireExplicitExec: true, RequireUniqueNames: true,
		Setup: func(e *testscript.Env) error {
			if strings.HasPrefix(filepath.Base(e.WorkDir), "script-operator-") {
				administrators.Lock()
				e.Defer(administrators.Unlock)
			}
			text := texts[strings.TrimPrefix(filepath.Base(e.WorkDir), "script-")]
			if workers != nil {
				e.Values[workerPoolKey{}] = workers
				omitUnusedWork(e, text)
			}
			env := env
			var err error
			switch name := filepath.Base(e.WorkDir); {
			case name == "script-sso-real-name": // its logins add a column to the list of leases
				env, err = startScriptFleet(t, 1, false)
			case name == "script-session-recording-ls": // it expects no policy, and other scripts add one
				env, err = startScriptFleet(t, 1, false)
			case strings.HasPrefix(name, "script-sso-") || name == "script-login-sso":
				env, err = signOnEnv()
			case strings.HasPrefix(name, "script-bundle-") || strings.HasPrefix(name, "script-snapshot-"):
				if strings.Contains(text, "fleet bundle signer") {
					snapshots.Lock()
					e.Defer(snapshots.Unlock)
				}
				env, err = snapshotEnv()
			case strings.HasPrefix(name, "script-cve-") || strings.HasPrefix(name, "script-hardening-"):
				noun := security[strings.Split(name, "-")[1]]
				noun.Lock()
				e.Defer(noun.Unlock)
				e.Setenv("SCAP", scap)
				e.Setenv("DEBIAN", debianRelease())
				env, err = securityEnv()
			case strings.HasPrefix(name, "script-package-"):
				env, err = packageEnv()
			case name == "script-command-grep", name == "script-window-next": // they list the most recent commands, or the next runs of all windows
				env, err = startScriptFleet(t, 3, false)
			case asksForSharedLast(text):
				env, err = startScriptFleet(t, 3, false)
			}
			if err != nil {
				return err
			}
			vars, err := exports(env)
			if err != nil {
				return err
			}
			home := filepath.Join(e.WorkDir, "home")
			if err := os.Mkdir(home, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
				return err
			}
			_, port, _ := strings.Cut(testcheck.FreeAddress(t), ":")
			e.Setenv("HOME", home)
			e.Setenv("DEV", filepath.Dir(env))
			e.Setenv("GOGC", os.Getenv("GOGC"))
			e.Setenv("PORT", port)
			e.Setenv("DOCS", docs)
			e.Setenv("FLEET_PARAMETERS", "none") // the default port belongs to an installed agent
			for _, v := range vars {
				e.Setenv(v[0], v[1])
			}
			return nil
		},
		Condition: func(name string) (bool, error) {
			switch name {
			case "apt":
				return hasTools(aptPrograms...)
			case "gpg":
				return hasTools(gpgPrograms...)
			case "sudo":
				return exec.Command("sudo", "-n", "true").Run() == nil, nil
			case "debian":
				return debianRelease() != "", nil
			case "console":
				_, err := console.Assets()
				return err == nil, nil
			}
			return false, fmt.Errorf("unknown condition %q", name)
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"exits": scriptExits, "until": scriptUntil, "await": scriptAwait, "source": scriptSource, "capture": scriptCapture,
			"idp": scriptProvider(t, &providers), "browser": scriptBrowser(&providers), "bundle": scriptBundle, "osv": scriptOSV, "package": scriptPackage,
			"apthost": scriptAptHost(t), "aptsuite": scriptAptSuite, "aptsign": scriptAptSign,
		},
	})
}

// asksForSharedLast reports whether a script uses "last" as the operator that all scripts share.
// In the shared fleet, that could be a command or session of another script.
func asksForSharedLast(script string) bool {
	if strings.Contains(script, "exec fleet dev ") || strings.Contains(script, "exec fleet agent ") {
		return false // it starts a fleet of its own
	}

	for _, line := range usesOfLast.FindAllString(script, -1) {
		if !strings.Contains(line, "--credential") {
			return true
		}
	}
	return false
}

var usesOfLast = regexp.MustCompile(`fleet (command|session) \w+ last\b.*`)

// startScriptFleet starts a fleet that runs until the test ends, and returns the file of its exports.
func startScriptFleet(t *testing.T, nodes int, inventory bool) (env string, _ error) {
	return startFleetUntil(t, t.Cleanup, devfleet.Options{Nodes: nodes, Inventory: inventory})
}

// startFleetUntil starts a fleet with one voter, and returns the file of its exports. It passes the
// function that stops the fleet to atEnd.
func startFleetUntil(t *testing.T, atEnd func(stop func()), opts devfleet.Options) (env string, _ error) {
	opts.Dir = filepath.Join(shortDir(t), "f")
	opts.Quorum = 1
	opts.Version = "1.2.3"
	opts.Logger = slog.New(slog.DiscardHandler)

	f, err := devfleet.Start(t.Context(), opts)
	if err != nil {
		return "", err
	}
	atEnd(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := f.Stop(ctx); err != nil {
			t.Errorf("stop: %v", err)
		}
		checkLayout(t, opts.Dir)
	})
	return f.WriteEnv()
}

// exports reads the variables of a file of shell exports.
func exports(path string) (vars [][2]string, _ error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(b)) {
		if name, value, ok := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "="); ok {
			vars = append(vars, [2]string{name, strings.Trim(value, "'")})
		}
	}
	return vars, nil
}

func scriptExits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE PROGRAM ARGS...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	r, publish := runProgram(ts, args[1:])
	if publish(); r.Code != want {
		ts.Fatalf("exit code %d, want %d", r.Code, want)
	}
}

// scriptDeadline bounds each wait in a script, with room for a busy machine.
const scriptDeadline = time.Minute

func scriptUntil(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until PATTERN PROGRAM ARGS...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	deadline := time.Now().Add(scriptDeadline)
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, 400*time.Millisecond) {
		r, publish := runProgram(ts, args[1:])
		if want.MatchString(r.Stdout) {
			publish()
			return
		}
		if time.Now().After(deadline) {
			ts.Fatalf("no %q within %s; the last exit code was %d\n[stdout]\n%s[stderr]\n%s",
				args[0], scriptDeadline, r.Code, r.Stdout, r.Stderr)
		}
		time.Sleep(pause)
	}
}

func scriptAwait(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: await FILE")
	}
	path := ts.MkAbs(args[0])
	deadline := time.Now().Add(scriptDeadline)
	for {
		if _, err := os.Stat(path); err == nil {
			return
		}
		if time.Now().After(deadline) {
			ts.Fatalf("%s does not appear within %s", path, scriptDeadline)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func scriptSource(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: source FILE")
	}
	vars, err := exports(ts.MkAbs(args[0]))
	ts.Check(err)
	for _, v := range vars {
		ts.Setenv(v[0], v[1])
	}
}

func scriptCapture(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: capture NAME")
	}
	ts.Setenv(args[0], strings.TrimSpace(ts.ReadFile("stdout")))
}

func debianRelease() string {
	b, _ := os.ReadFile("/etc/os-release")
	if release := sysfile.OSRelease(string(b)); release["ID"] == "debian" {
		return release["VERSION_ID"]
	}
	return ""
}

// scriptOSV writes records of a given age for a Debian release, or CISA's catalog for "kev". Each is
// about dpkg. CVE=VERSION has a fix and a high rating; a plain CVE has no fix and a low rating.
func scriptOSV(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 4 {
		ts.Fatalf("usage: osv FILE RELEASE DAYS CVE...")
	}
	days, err := strconv.Atoi(args[2])
	ts.Check(err)
	var text []byte
	for _, arg := range args[3:] {
		at := time.Now().UTC().AddDate(0, 0, -days).Format(time.RFC3339)
		id, fixed, hasFix := strings.Cut(arg, "=")
		if args[1] == "kev" {
			text = fmt.Appendf(text, `{"dateReleased":%q,"vulnerabilities":[{"cveID":%q,"vulnerabilityName":"Exploited example"}]}`, at, id)
			continue
		}
		text = fmt.Appendf(text, `{"id":%q,"modified":%q,"summary":"Example","affected":[{"package":{"ecosystem":"Debian:%s","name":"dpkg"},
"ranges":[{"type":"ECOSYSTEM","events":[{"introduced":"0"},{"fixed":%q}]}],"ecosystem_specific":{"urgency":%q}}]}`, id, at, args[1], fixed, map[bool]string{true: "high", false: "low"}[hasFix])
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), text, 0o600))
}

// commandWords returns the words of a command path: "node", "ls".
func commandWords(path []*cli.Command) []string { return cmdenv.Names(path) }

// A new command fails this test until it has a script.
func TestEveryCommandHasAScript(t *testing.T) {
	leaves(commandTree(newWorld(t).Env), nil, func(path []*cli.Command) {
		if path[len(path)-1].Hidden {
			return
		}
		words := commandWords(path)
		file := filepath.Join(scriptDir, strings.Join(words, "-")+".txtar")
		b, err := os.ReadFile(file)
		if err != nil {
			t.Errorf("fleet %s has no script: add node/cli/%s, which runs it against a real fleet (see node-ls.txtar beside it)",
				strings.Join(words, " "), file)
			return
		}
		runs := regexp.MustCompile(`(?m)^[^#\n]*\bfleet (.* )?` + regexp.QuoteMeta(strings.Join(words, " ")) + `\b`)
		if !runs.Match(b) {
			t.Errorf("node/cli/%s does not run fleet %s", file, strings.Join(words, " "))
		}
	})
}

// The golden help file of a removed command must be deleted.
func TestNoHelpWithoutACommand(t *testing.T) {
	known := []string{"fleet.txt"}
	var walk func(tree []*cli.Command, prefix string)
	walk = func(tree []*cli.Command, prefix string) {
		for _, c := range tree {
			known = append(known, prefix+c.Name+".txt")
			walk(c.Subcommands, prefix+c.Name+"-")
		}
	}
	walk(commandTree(newWorld(t).Env), "")
	entries, err := os.ReadDir("testdata/help")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if !slices.Contains(known, entry.Name()) {
			t.Errorf("node/cli/testdata/help/%s belongs to no command: remove it", entry.Name())
		}
	}
}
