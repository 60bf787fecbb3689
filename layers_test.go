package main_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"fleet/raftfsm/entry"
)

// These tests enforce the architecture rules. They read the source files directly, because the
// test cache cannot see the inputs of a `go list` subprocess and would report stale passes.
//
// To move a package, update groups below in the same commit and give the reason.

// module is the module's name and so the first part of its import paths.
const module = "fleet"

// A group is a layer. Its packages import only each other and those of lower groups.
type group struct {
	name     string
	packages []string // a trailing / includes everything below
}

// groups lists the layers, lowest first. Some layers include packages outside their directory.
// Those packages keep their import paths because external programs import them along with the
// client.
var groups = []group{
	{"vocabulary", []string{"node/fleet", "node/ssm", "node/storedreason"}},
	{"lib", []string{"node/lib/"}},
	{"spec", []string{"node/spec/", "node/document"}},
	{"trust", []string{"node/trust/", "node/identity", "node/secrets"}},
	{"system", []string{"node/system/"}},
	{"state", []string{"raftfsm/", "gossip"}},
	{"peer", []string{"node/peer/", "node/transport"}},
	{"protocol", []string{"node/protocol/"}},
	{"command", []string{"node/command/"}},
	{"cluster", []string{"node/cluster/"}},
	{"feature", []string{"node/feature/"}},
	{"api", []string{"node/api/"}},
	{"operator", []string{"node/operator/"}},
	{"agent", []string{"node", "node/agent/", "node/devfleet"}},
	{"front end", []string{"node/cli/", "node/console", "node/gateway/", "node/inbound", "."}},
	{"test tools", []string{"scripts/", "node/sim", "node/systemtest/"}},
}

var (
	// doers execute committed orders, and deciders issue them. A doer must not import a decider,
	// or it could issue its own orders.
	doers = []string{
		"node/command/runcmd", "node/feature/patch", "node/feature/session", "node/feature/inventory", "node/command/dispatch",
	}
	deciders = []string{"node/cluster/statewriter", "raftfsm/quorum"}

	// clients run on an operator's machine. They must not link hostCode, even indirectly: what both
	// sides need belongs in node/spec or node/protocol. A package in both lists is a client.
	clients  = []string{"node/api/client", "node/operator/", "node/console", "node/gateway/", "node/cli/"}
	hostCode = []string{
		"node", "node/agent/", "node/api/", "node/feature/", "node/cluster/", "node/command/", "node/peer/",
		"gossip", "raftfsm", "raftfsm/quorum", "raftfsm/state",
	}

	// hostTools are the clients that may link host code. Other clients must not reach it through them.
	hostTools = []string{
		"node/operator/setup",   // installs and removes this host's agent and data directory
		"node/operator/doctor",  // examines this host's data directory, and probes its peers
		"node/operator/backups", // loads the state in a backup
		"node/cli",              // assembles all commands, and is the entry point of the agent's child processes
		"node/cli/agentcmd",     // enrolls this host, and runs its agent
		"node/cli/hostconfig",   // reads this host's configuration, for agentcmd and quorumcmd
		"node/cli/quorumcmd",    // recovers and restores a fleet in this host's data directory
	}

	// replicated packages give the same result for the same input on every voter.
	replicated = []string{"raftfsm", "raftfsm/entry", "raftfsm/state", "raftfsm/timereset", "node/spec/commandbuild", "node/spec/policy", "node/command/engine", "node/command/ssmview"}

	// Packages that may start processes. node/system/process runs commands, node/system/login a
	// session's processes, node/system/browser the user's browser, and node/gateway/awsrun the command of
	// "fleet aws". node/system/openssh runs ssh for "fleet enroll".
	// The lab starts fleet itself and is not part of the binary.
	processStarters = []string{"scripts/smtptest", "node/system/process", "node/system/login", "scripts/lab", "scripts/upgrade", "scripts/memcap", "scripts/testtime", "node/system/browser", "node/gateway/awsrun", "node/system/openssh"}

	// Packages that may open sockets. node/system/service notifies and queries systemd,
	// node/system/process asks it for a scope, and node/cluster/metrics serves Prometheus.
	socketOpeners       = []string{"node/system/adminpipe", "node/lib/testcheck", "node/system/process", "node/cluster/metrics", "node/transport", "node/api/localapi", "node/api/client", "node/feature/paramendpoint", "node/feature/pkgshare", "node/system/outbound", "node/feature/session", "node/system/login", "node/system/service", "node/system/browser", "node/system/sshagent", "node/system/openssh", "node/console", "node/gateway", "node/gateway/awsrun", "node/gateway/awsservices"}
	certificateSigners  = []string{"node/identity"}
	meaninglessPackages = []string{"util", "utils", "common", "helper", "helpers", "types", "interfaces", "misc", "base"}
)

// source is one parsed Go file.
type source struct {
	path string // relative to the module's root, with slashes
	dir  string // "." for the root
	file *ast.File
	test bool // name ends in _test.go, or it belongs to the simulation

	fset    *token.FileSet
	imports map[string]string // name in this file -> import path
}

func (s *source) at(n ast.Node) string {
	return fmt.Sprintf("%s:%d", s.path, s.fset.Position(n.Pos()).Line)
}

// tree is the module's Go files in order of path.
type tree []*source

// parse makes a tree of files given as path -> content.
func parse(files map[string]string) (tree, error) {
	fset := token.NewFileSet()
	var t tree
	for name, content := range files {
		f, err := parser.ParseFile(fset, name, content, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		// The simulation sleeps and removes files as tests do. Its layer keeps it out of the product.
		isTest := strings.HasSuffix(name, "_test.go") || path.Dir(name) == "node/sim"
		s := &source{
			path: name, dir: path.Dir(name), file: f, test: isTest,
			fset: fset, imports: map[string]string{},
		}
		for _, spec := range f.Imports {
			p, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return nil, fmt.Errorf("%s: import %s: %w", name, spec.Path.Value, err)
			}
			s.imports[localName(spec, p)] = p
		}
		t = append(t, s)
	}
	slices.SortFunc(t, func(a, b *source) int { return strings.Compare(a.path, b.path) })
	return t, nil
}

// localName is what a file calls an import: its alias, or the last part of the
// path that is not a version.
func localName(spec *ast.ImportSpec, p string) string {
	if spec.Name != nil {
		return spec.Name.Name
	}
	base := path.Base(p)
	if len(base) > 1 && base[0] == 'v' && strings.Trim(base[1:], "0123456789") == "" {
		base = path.Base(path.Dir(p))
	}
	return strings.TrimPrefix(base, "go-")
}

// thisModule parses the source once for all tests, which must not change the result.
var thisModule = sync.OnceValues(func() (tree, error) { return read(".") })

// read parses the module at root.
func read(root string) (tree, error) {
	files := map[string]string{}
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		if d.IsDir() {
			if rel != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "node_modules" || rel == "bin") {
				return filepath.SkipDir
			}
			if _, err := os.Stat(filepath.Join(p, "go.mod")); err == nil && rel != "." {
				return filepath.SkipDir // a separate module, not part of the binary
			}
			return nil
		}
		if !strings.HasSuffix(rel, ".go") || strings.HasPrefix(d.Name(), ".") || strings.HasPrefix(d.Name(), "_") {
			return nil
		}
		b, err := os.ReadFile(p)
		files[rel] = string(b)
		return err
	})
	if err != nil {
		return nil, err
	}
	return parse(files)
}

// code calls f for each production file.
func (t tree) code(f func(*source)) {
	for _, s := range t {
		if !s.test {
			f(s)
		}
	}
}

// uses calls f for each pkg.Name in the file where pkg is an import. It skips local
// declarations that shadow an import, which have a non-nil Obj.
func (s *source) uses(f func(n ast.Node, importPath, name string)) {
	ast.Inspect(s.file, func(n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		if id, ok := sel.X.(*ast.Ident); ok && id.Obj == nil {
			if p, ok := s.imports[id.Name]; ok {
				f(n, p, sel.Sel.Name)
			}
		}
		return true
	})
}

// ours is the directory of an import of this module.
func ours(importPath string) (dir string, ok bool) {
	if importPath == module {
		return ".", true
	}
	return strings.CutPrefix(importPath, module+"/")
}

// rule is one architecture check. Its bad examples must produce the expected finding, and its
// good examples are near misses that must pass.
type rule struct {
	name  string
	check func(tree) []string
	bad   []example
	good  []example
}

type example struct {
	name  string
	files map[string]string
	want  string // substring of the expected finding; bad examples only
}

// in makes the smallest tree: one file of a package.
func in(name, body string) map[string]string {
	pkg := path.Base(path.Dir(name))
	if pkg == "." {
		pkg = "main"
	}
	return map[string]string{name: "// Package " + pkg + " is an example.\npackage " + pkg + "\n\n" + body}
}

// linked makes a tree whose binary links one file.
func linked(body string) map[string]string {
	files := in("node/peer/rpc/rpc.go", body)
	files["main.go"] = `package main; import _ "fleet/node/peer/rpc"`
	return files
}

var rules = []rule{
	{
		name:  "nothing is cut silently or removed across a mount",
		check: checkHarmfulCalls,
		bad: []example{
			{"os", in("node/node.go", `import "os"; var _ = os.RemoveAll("d")`), "use node/lib/rmtree"},
			{"root", in("node/node.go", `import "os"; func f(r *os.Root) { r.RemoveAll("d") }`), "use node/lib/rmtree"},
			{"read", in("node/node.go", `import "io"; var _ = io.LimitReader(nil, 1)`), "use node/lib/bounded"},
		},
		good: []example{{"test", in("node/node_test.go", `import "os"; var _ = os.RemoveAll("d")`), ""}},
	},
	{
		name:  "imports point down",
		check: checkLayers,
		bad: []example{
			{"up", in("node/lib/wire/wire.go", `import _ "fleet/node/identity"`), "group lib imports node/identity of group trust"},
			{"a part imports the node", in("node/cluster/statewriter/statewriter.go", `import _ "fleet/node"`), "imports node of group agent"},
			{"the library imports a front end", in("node/operator/run/run.go", `import _ "fleet/node/cli"`), "of group front end"},
			{"the product imports the simulation", in("node/cli/cli.go", `import _ "fleet/node/sim"`), "of group test tools"},
			{"package in no group", in("node/surprise/surprise.go", ""), "node/surprise is in no group"},
			{"import in no group", in("node/node.go", `import _ "fleet/node/surprise"`), "imports node/surprise, which is in no group"},
			{"second file beside main.go", in("other.go", ""), "only main.go"},
			{"dot import", in("node/node.go", `import . "fleet/node/peer/rpc"`), "dot import"},
		},
		good: []example{
			{"down", in("node/node.go", `import _ "fleet/node/peer/rpc"`), ""},
			{"within a group", in("raftfsm/fsm.go", `import _ "fleet/raftfsm/state"`), ""},
			{"test imports anything", in("node/lib/wire/wire_test.go", `import _ "fleet/node/devfleet"`), ""},
			{"others' packages", in("node/lib/wire/wire.go", `import _ "github.com/vmihailenco/msgpack/v5"`), ""},
		},
	},
	{
		name:  "front ends do not build command requests",
		check: checkFrontEnds,
		bad: []example{
			{"request", in("node/cli/cli.go", `import "fleet/node/ssm"; var r ssm.SendCommandRequest`), "ssm.SendCommandRequest"},
			{"call", in("node/console/console.go", `import "fleet/node/trust/ops"; var _ = ops.SendCommand`), "calls SendCommand"},
		},
		good: []example{
			{"library", in("node/operator/run/run.go", `import "fleet/node/ssm"; func f(r ssm.SendCommandRequest) { api.Call(ctx, "SendCommand", r, nil) }`), ""},
			{"permission", in("node/cli/cli.go", `func f() { may("SendCommand") }`), ""},
		},
	},
	{
		name:  "CLI command packages do not import each other",
		check: checkCommandPackages,
		bad: []example{
			{"sibling", in("node/cli/statecmd/state.go", `import _ "fleet/node/cli/windowcmd"`), "imports node/cli/windowcmd"},
			{"shared package", in("node/cli/display/text.go", `import _ "fleet/node/cli/nodecmd"`), "imports node/cli/nodecmd"},
		},
		good: []example{
			{"the command tree", in("node/cli/commands.go", `import _ "fleet/node/cli/windowcmd"`), ""},
			{"shared package", in("node/cli/statecmd/state.go", `import _ "fleet/node/cli/taskflags"`), ""},
		},
	},
	{
		name:  "nothing decides by the wording of a message",
		check: checkWording,
		bad: []example{
			{"literal", in("node/node.go", `import "strings"; var _ = strings.Contains(err.Error(), "denied")`), "use a fleet.Cause"},
			{"constant", in("node/node.go", `import "strings"; const no = "x"; var _ = strings.HasPrefix(reason, no+": ")`), "use a fleet.Cause"},
			{"imported constant", in("node/node.go", `import ("strings"; "fleet/node/fleet"); var _ = strings.HasSuffix(u.Problem, fleet.X)`), "use a"},
			{"call", in("node/node.go", `import "strings"; var _, _ = strings.CutPrefix(e.Message, ErrX.Error())`), "use a fleet.Cause"},
			{"comparison", in("node/node.go", `import "fleet/node/fleet"; var _ = row.Reason == fleet.ReasonOffline`), "use a fleet.Cause"},
			{"remark from text", in("node/node.go", `import "fleet/node/fleet"; var _ = fleet.ParsePatchRemark(text)`), "use the method Remark"},
		},
		good: []example{
			{"a value", in("node/node.go", `import "strings"; var _ = strings.Contains(err.Error(), path)`), ""},
			{"a separator", in("node/node.go", `import "strings"; var _ = strings.Contains(reason, "; ")`), ""},
			{"a cause", in("node/node.go", `import "fleet/node/fleet"; var _ = fleet.UnknownMethod.In(err)`), ""},
			{"translation", in("node/storedreason/errors.go", `import "strings"; var _ = strings.Contains(message, "denied")`), ""},
		},
	},
	{
		name:  "operations are typed",
		check: checkTypedCalls,
		bad:   []example{{"by name", in("node/cli/cli.go", `func f() { api.Call(ctx, "SendCommand", r, nil) }`), "use node/trust/ops"}},
		good:  []example{{"typed", in("node/cli/cli.go", `func f() { ops.GetTrust.Call(ctx, api, r, nil) }`), ""}},
	},
	{
		name:  "the console calls only the operator library",
		check: checkConsole,
		bad: []example{
			{"call", in("node/console/hosts.go", `func f(c *caller) { c.api.Call(ctx, "DescribeNodes", r, nil) }`), "api.Call"},
			{"method value", in("node/console/hosts.go", `func f(api *Client) { g(api.Windows) }`), "api.Windows"},
		},
		good: []example{
			{"library", in("node/console/hosts.go", `func f(c *caller) { targets.One(ctx, c.api, c.api.Operator()) }`), ""},
		},
	},
	{
		name:  "the operator library reads no flags and prints nothing",
		check: checkLibrary,
		bad: []example{
			{"flags", in("node/operator/run/run.go", `import "github.com/urfave/cli/v2"; var c *cli.Context`), "cli.Context"},
			{"stream", in("node/operator/run/run.go", `import "os"; var w = os.Stderr`), "os.Stderr"},
			{"print", in("node/operator/run/run.go", `import "fmt"; func f() { fmt.Println() }`), "fmt.Println"},
		},
		good: []example{
			{"front end", in("node/cli/cli.go", `import "os"; var w = os.Stderr`), ""},
		},
	},
	{
		name:  "doers never import deciders",
		check: checkDoers,
		bad: []example{
			{"directly", in("node/command/dispatch/dispatch.go", `import _ "fleet/raftfsm/quorum"`), "node/command/dispatch reaches raftfsm/quorum"},
			{"through another", map[string]string{
				"node/feature/patch/patch.go": `package patch; import _ "fleet/node/command/runcmd"`,
				"node/command/runcmd/run.go":  `package runcmd; import _ "fleet/node/cluster/statewriter"`,
			}, "node/feature/patch reaches node/cluster/statewriter"},
		},
		good: []example{
			{"deciders import deciders", in("node/cluster/statewriter/statewriter.go", `import _ "fleet/raftfsm/quorum"`), ""},
		},
	},
	{
		name:  "clients do not import host code",
		check: checkClients,
		bad: []example{
			{"directly", in("node/operator/run/run.go", `import _ "fleet/raftfsm"`), "node/operator/run -> raftfsm:"},
			{"the API's server", in("node/api/client/client.go", `import _ "fleet/node/api"`), "node/api/client -> node/api:"},
			{"through a shared package", map[string]string{
				"node/console/console.go": `package console; import _ "fleet/raftfsm/entry"`,
				"raftfsm/entry/entry.go":  `package entry; import _ "fleet/raftfsm/state"`,
			}, "node/console -> raftfsm/entry -> raftfsm/state:"},
			{"through a host tool", map[string]string{
				"node/cli/querycmd/query.go":     `package querycmd; import _ "fleet/node/operator/doctor"`,
				"node/operator/doctor/doctor.go": `package doctor; import _ "fleet/gossip"`,
			}, "node/cli/querycmd -> node/operator/doctor -> gossip:"},
		},
		good: []example{
			{"the API's client", in("node/operator/run/run.go", `import _ "fleet/node/api/client"`), ""},
			{"a wire format", in("node/operator/run/run.go", `import _ "fleet/raftfsm/entry"`), ""},
			{"a host tool", in("node/operator/doctor/doctor.go", `import _ "fleet/gossip"`), ""},
			{"test", in("node/console/console_test.go", `import _ "fleet/node"`), ""},
		},
	},
	{
		name:  "replicated code is deterministic",
		check: checkReplicated,
		bad: []example{
			{"clock", in("raftfsm/fsm.go", `import "time"; var now = time.Now`), "time.Now"},
			{"timer", in("raftfsm/state/s.go", `import "time"; func f() { <-time.After(1) }`), "time.After"},
			{"renamed clock", in("raftfsm/fsm.go", `import clock "time"; var now = clock.Now()`), "time.Now"},
			{"timeout", in("raftfsm/fsm.go", `import "context"; var f = context.WithTimeout`), "context.WithTimeout"},
			{"raft's own clock", in("raftfsm/fsm.go", `type l struct{ AppendedAt int }; func f(x l) int { return x.AppendedAt }`), "AppendedAt"},
			{"randomness", in("raftfsm/entry/e.go", `import _ "math/rand/v2"`), "math/rand/v2"},
			{"good randomness", in("raftfsm/entry/e.go", `import _ "crypto/rand"`), "crypto/rand"},
			{"random hashes", in("raftfsm/state/s.go", `import _ "hash/maphash"`), "hash/maphash"},
			{"environment", in("raftfsm/fsm.go", `import "os"; var h, _ = os.Hostname()`), `import "os"`},
			{"logger", in("raftfsm/fsm.go", `import _ "log/slog"`), "log/slog"},
			{"printing", in("raftfsm/fsm.go", `import "fmt"; func f() { fmt.Println() }`), "fmt.Println"},
			{"goroutine", in("raftfsm/fsm.go", `func f() { go f() }`), "starts a goroutine"},
		},
		good: []example{
			{"stamps", in("raftfsm/fsm.go", `import "time"; func f(ns int64) time.Time { return time.Unix(0, ns).Add(time.Hour) }`), ""},
			{"quorum is not replicated", in("raftfsm/quorum/quorum.go", `import "time"; var now = time.Now`), ""},
			{"tests", in("raftfsm/fsm_test.go", `import "time"; var now = time.Now`), ""},
		},
	},
	{
		name:  "sockets are opened in named packages",
		check: checkSockets,
		bad: []example{
			{"listen", in("node/node.go", `import "net"; var l, _ = net.Listen("tcp", ":0")`), "net.Listen"},
			{"packets", in("gossip/gossip.go", `import "net"; var f = net.ListenPacket`), "net.ListenPacket"},
			{"dial", in("node/cli/cli.go", `import "net"; var f = net.DialTimeout`), "net.DialTimeout"},
			{"dialer", in("node/peer/rpc/rpc.go", `import "net"; var d net.Dialer`), "net.Dialer"},
			{"names", in("node/peer/rpc/rpc.go", `import "net"; var f = net.LookupHost`), "net.LookupHost"},
			{"tls", in("node/peer/rpc/rpc.go", `import "crypto/tls"; var f = tls.Dial`), "tls.Dial"},
			{"http", in("node/command/runcmd/run.go", `import "net/http"; var f = http.Get`), "http.Get"},
			{"http client", in("node/command/runcmd/run.go", `import "net/http"; var c = http.Client{}`), "http.Client without a Transport"},
			{"new http client", in("node/command/runcmd/run.go", `import "net/http"; var c = new(http.Client)`), "new(http.Client)"},
			{"http transport", in("node/command/runcmd/run.go", `import "net/http"; var c = &http.Transport{}`), "http.Transport without a dialer"},
			{"http server", in("node/command/runcmd/run.go", `import "net/http"; func f(s *http.Server) { s.ListenAndServe() }`), "ListenAndServe"},
			{"system call", in("node/command/runcmd/p.go", `import "syscall"; var f = syscall.Socket`), "syscall.Socket"},
			{"raft's own", in("raftfsm/quorum/quorum.go", `import "github.com/hashicorp/raft"; var f = raft.NewTCPTransport`), "raft.NewTCPTransport"},
			{"memberlist's own", in("gossip/gossip.go", `import "github.com/hashicorp/memberlist"; var f = memberlist.NewNetTransport`), "NewNetTransport"},
		},
		good: []example{
			{"transport", in("node/transport/t.go", `import "net"; var l, _ = net.Listen("tcp", ":0")`), ""},
			{"an interface", in("node/peer/rpc/rpc.go", `import "net"; func f(l net.Listener, c net.Conn) {}`), ""},
			{"a client over a given connection", in("node/peer/rpc/rpc.go",
				`import "net/http"; var c = http.Client{Transport: &http.Transport{DialTLSContext: nil}}`), ""},
			{"a variable called net", in("node/peer/rpc/rpc.go",
				`import "net"; func f(net struct{ Listen func() }) { net.Listen() }; var _ net.Conn`), ""},
			{"tests", in("node/peer/rpc/rpc_test.go", `import "net"; var l, _ = net.Listen("tcp", ":0")`), ""},
		},
	},
	{
		name:  "child processes are started in node/system/process",
		check: checkProcesses,
		bad: []example{
			{"exec", in("node/command/runcmd/run.go", `import _ "os/exec"`), "os/exec"},
			{"fork", in("node/command/runcmd/run.go", `import "syscall"; var f = syscall.ForkExec`), "syscall.ForkExec"},
			{"start", in("node/cli/cli.go", `import "os"; var f = os.StartProcess`), "os.StartProcess"},
			{"replace", in("node/cli/cli.go", `import "golang.org/x/sys/unix"; var f = unix.Exec`), "unix.Exec"},
		},
		good: []example{
			{"process", in("node/system/process/p.go", `import _ "os/exec"`), ""},
			{"tests", in("node/cli/cli_test.go", `import _ "os/exec"`), ""},
		},
	},
	{
		name:  "YAML is read and written in node/lib/datafile",
		check: checkYAML,
		bad: []example{
			{"library", in("node/cli/cli.go", `import _ "github.com/goccy/go-yaml/parser"`), "go-yaml/parser"},
			{"another library", in("node/spec/folder/tree.go", `import _ "go.yaml.in/yaml/v3"`), "yaml/v3"},
		},
		good: []example{
			{"datafile", in("node/lib/datafile/scan.go", `import _ "github.com/goccy/go-yaml/scanner"`), ""},
			{"tests", in("node/cli/cli_test.go", `import _ "github.com/goccy/go-yaml"`), ""},
		},
	},
	{
		name:  "certificates are signed in node/identity",
		check: checkCertificates,
		bad: []example{
			{"elsewhere", in("node/cluster/enrollment/join.go", `import "crypto/x509"; var f = x509.CreateCertificate`), "x509.CreateCertificate"},
		},
		good: []example{
			{"identity", in("node/identity/certificate.go", `import "crypto/x509"; var f = x509.CreateCertificate`), ""},
			{"tests forge", in("node/transport/t_test.go", `import "crypto/x509"; var f = x509.CreateCertificate`), ""},
		},
	},
	{
		name:  "one package comment",
		check: checkPackageComments,
		bad: []example{
			{"none", map[string]string{"node/peer/rpc/rpc.go": "package rpc"}, "node/peer/rpc has no package comment"},
			{"two", map[string]string{
				"node/peer/rpc/rpc.go": "// Package rpc is.\npackage rpc",
				"node/peer/rpc/doc.go": "// Package rpc is too.\npackage rpc",
			}, "node/peer/rpc has 2 package comments"},
			{"in the wrong file", map[string]string{
				"node/peer/rpc/rpc.go":    "package rpc",
				"node/peer/rpc/frames.go": "// Package rpc is.\npackage rpc\n\ntype Server struct{}",
			}, "frames.go: the package comment belongs"},
			{"of another", map[string]string{"node/peer/rpc/rpc.go": "// Package wire is.\npackage rpc"}, `begins "Package rpc "`},
		},
		good: []example{
			{"doc.go", map[string]string{"node/peer/rpc/doc.go": "// Package rpc is.\npackage rpc", "node/peer/rpc/rpc.go": "package rpc"}, ""},
			{"main type", map[string]string{"raftfsm/fsm.go": "// Package raftfsm is.\npackage raftfsm\n\ntype FSM struct{}"}, ""},
			{"tests", map[string]string{"node/peer/rpc/rpc_test.go": "package rpc"}, ""},
		},
	},
	{
		name:  "package names say something",
		check: checkNames,
		bad: []example{
			{"folder", in("node/util/util.go", ""), "node/util"},
			{"name", map[string]string{"node/peer/rpc/rpc.go": "package helpers"}, "helpers"},
		},
		good: []example{{"a noun", in("node/peer/rpc/rpc.go", ""), ""}},
	},
	{
		name:  "the binary does not know about tests",
		check: checkTestDetection,
		bad: []example{
			{"testing", linked(`import "testing"; var quick = testing.Testing()`), `main.go links node/peer/rpc, which imports "testing"`},
			{"name of the binary", linked(`import ("os"; "strings"); var quick = strings.HasSuffix(os.Args[0], ".test")`), `".test"`},
			{"argument", linked(`import ("os"; "strings"); var quick = strings.HasPrefix(os.Args[1], "-test.")`), `"-test."`},
			{"flag", linked(`import "flag"; var quick = flag.Lookup("test.v") != nil`), `"test.v"`},
			{"signature cache", linked(`import "fleet/node/lib/signature"; var _ = signature.CacheAll()`), "signature.CacheAll"},
		},
		good: []example{
			{"a package for tests", in("node/peer/rpc/rpctest/rpctest.go", `import _ "testing"`), ""},
			{"another kind of test", linked(`const action = "notifications.test"`), ""},
		},
	},
	{
		name:  "no sleeping",
		check: checkSleep,
		bad: []example{
			{"sleep", in("node/peer/rpc/rpc.go", `import "time"; func f() { time.Sleep(1) }`), "time.Sleep"},
			{"timer", in("node/peer/rpc/rpc.go", `import "time"; func f() { <-time.After(1) }`), "time.After"},
		},
		good: []example{
			{"tests", in("node/peer/rpc/rpc_test.go", `import "time"; func f() { time.Sleep(1) }`), ""},
			{"select", in("node/peer/rpc/rpc.go", `import "time"; func f() { select { case <-time.After(1): case <-done: } }`), ""},
			{"another Sleep", in("node/peer/rpc/rpc.go", `func f(time struct{ Sleep func(int) }) { time.Sleep(1) }`), ""},
		},
	},
	{
		name:  "only the state machine knows past feature levels",
		check: checkPastLevels,
		bad: []example{
			{"branch", in("node/node.go", `import "fleet/raftfsm/entry"; var _ = level < entry.Level7`), "entry.Level7"},
		},
		good: []example{
			{"replay", in("raftfsm/history.go", `import "fleet/raftfsm/entry"; var _ = level < entry.Level7`), ""},
			{"gate", in("node/node.go", `import "fleet/raftfsm/entry"; var _ = level < entry.MinLevel`), ""},
		},
	},
	{
		name:  "loggers are passed in",
		check: checkLoggers,
		bad: []example{
			{"default", in("node/peer/rpc/rpc.go", `import "log/slog"; func f() { slog.Info("x") }`), "slog.Info"},
			{"taken", in("node/peer/rpc/rpc.go", `import "log/slog"; var l = slog.Default()`), "slog.Default"},
			{"old", in("node/peer/rpc/rpc.go", `import "log"; func f() { log.Fatal("x") }`), "log.Fatal"},
		},
		good: []example{
			{"given", in("node/peer/rpc/rpc.go", `import "log/slog"; func f(l *slog.Logger) { l.Info("x", slog.String("a", "b")) }`), ""},
			{"bridge", in("gossip/log.go", `import "log"; func f() *log.Logger { return log.New(nil, "", 0) }`), ""},
		},
	},
}

func TestArchitecture(t *testing.T) {
	files, err := thisModule()
	if err != nil {
		t.Fatal(err)
	}
	if len(files) < 10 {
		t.Fatalf("read %d Go files: the tree was not found", len(files))
	}
	for _, p := range slices.Concat(doers, deciders, replicated, socketOpeners, processStarters, certificateSigners) {
		if !files.has(p) {
			t.Errorf("%s has a rule and no code", p)
		}
	}
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			for _, finding := range r.check(files) {
				t.Error(finding)
			}
		})
	}
}

// A rule that cannot fail proves nothing.
func TestArchitectureRulesCanFail(t *testing.T) {
	for _, r := range rules {
		if len(r.bad) == 0 || len(r.good) == 0 {
			t.Errorf("%s: needs an example that breaks it and one that does not", r.name)
		}
		for _, e := range r.bad {
			t.Run(r.name+"/bad/"+e.name, func(t *testing.T) {
				files, err := parse(e.files)
				if err != nil {
					t.Fatal(err)
				}
				findings := r.check(files)
				if !slices.ContainsFunc(findings, func(f string) bool { return strings.Contains(f, e.want) }) {
					t.Errorf("findings %q, want one with %q", findings, e.want)
				}
			})
		}
		for _, e := range r.good {
			t.Run(r.name+"/good/"+e.name, func(t *testing.T) {
				files, err := parse(e.files)
				if err != nil {
					t.Fatal(err)
				}
				if findings := r.check(files); len(findings) != 0 {
					t.Errorf("findings %q, want none", findings)
				}
			})
		}
	}
}

// groupOf returns the index of a package's group.
func groupOf(dir string) (int, bool) {
	i := slices.IndexFunc(groups, func(g group) bool { return listed(g.packages, dir) })
	return i, i >= 0
}

// listed reports whether dir is among packages, where a trailing / includes everything below.
func listed(packages []string, dir string) bool {
	return slices.ContainsFunc(packages, func(p string) bool {
		below := strings.HasSuffix(p, "/") && strings.HasPrefix(dir+"/", p)
		return p == dir || below
	})
}

// in calls f for each file of the program that belongs to a group.
func (t tree) in(name string, f func(*source)) {
	t.code(func(s *source) {
		if i, ok := groupOf(s.dir); ok && groups[i].name == name {
			f(s)
		}
	})
}

func checkFrontEnds(t tree) (findings []string) {
	const advice = ": use node/operator/run"
	t.in("front end", func(s *source) {
		s.uses(func(n ast.Node, p, name string) {
			if p == module+"/node/ssm" && name == "SendCommandRequest" {
				findings = append(findings, s.at(n)+": ssm.SendCommandRequest"+advice)
			} else if p == module+"/node/trust/ops" && (name == "SendCommand" || s.dir == "node/console") {
				findings = append(findings, s.at(n)+": calls "+name+advice)
			}
		})
	})
	return findings
}

// checkTypedCalls reports uses of Client.Call with a literal operation name. Only tests and
// external programs may bypass the typed operations in node/trust/ops.
func checkTypedCalls(t tree) (findings []string) {
	t.code(func(s *source) {
		for n := range ast.Preorder(s.file) {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 4 && strings.Contains(types.ExprString(call.Fun), ".Call") {
				if name, ok := call.Args[1].(*ast.BasicLit); ok && name.Kind == token.STRING && !strings.HasPrefix(s.dir, "scripts/") && !strings.HasPrefix(s.dir, "node/system/") {
					findings = append(findings, s.at(n)+": calls "+name.Value+" by name: use node/trust/ops")
				}
			}
		}
	})
	return findings
}

// checkConsole reports API calls that the console makes directly instead of through
// node/operator. It relies on the convention that client variables are named api.
func checkConsole(t tree) (findings []string) {
	local := []string{"Operator", "FleetName", "Limited", "AskFrom", "Time", "Close"} // these send nothing
	t.code(func(s *source) {
		ast.Inspect(s.file, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok && s.dir == "node/console" && !slices.Contains(local, sel.Sel.Name) {
				if x := types.ExprString(sel.X); x == "api" || strings.HasSuffix(x, ".api") {
					findings = append(findings, s.at(n)+": api."+sel.Sel.Name+" belongs in node/operator")
				}
			}
			return true
		})
	})
	return findings
}

func checkLibrary(t tree) (findings []string) {
	t.in("operator", func(s *source) {
		s.uses(func(n ast.Node, p, name string) {
			terminal := p == "os" && strings.HasPrefix(name, "Std") || p == "fmt" && strings.HasPrefix(name, "Print")
			if s.file.Name.Name != "main" && (terminal || p == "flag" || strings.Contains(p, "urfave/cli")) {
				findings = append(findings, s.at(n)+": "+localName(&ast.ImportSpec{}, p)+"."+name+" belongs in a front end")
			}
		})
	})
	return findings
}

func checkLayers(t tree) (findings []string) {
	unplaced := map[string]bool{}
	t.code(func(s *source) {
		from, ok := groupOf(s.dir)
		if !ok {
			if !unplaced[s.dir] {
				unplaced[s.dir] = true
				findings = append(findings, s.dir+" is in no group: put it in the folder of one")
			}
			return
		}
		if s.dir == "." && s.path != "main.go" {
			findings = append(findings, s.path+": only main.go lies at the root")
		}
		for _, spec := range s.file.Imports {
			p, _ := strconv.Unquote(spec.Path.Value) // parse has unquoted it before
			if spec.Name != nil && spec.Name.Name == "." {
				findings = append(findings, fmt.Sprintf("%s: a dot import of %q hides what the file uses", s.at(spec), p))
			}
			dir, ok := ours(p)
			if !ok {
				continue
			}
			to, ok := groupOf(dir)
			switch {
			case !ok:
				findings = append(findings, fmt.Sprintf("%s: imports %s, which is in no group", s.at(spec), dir))
			case to > from:
				findings = append(findings, fmt.Sprintf("%s: group %s imports %s of group %s: imports point down",
					s.at(spec), groups[from].name, dir, groups[to].name))
			}
		}
	})
	return findings
}

// An importGraph has the packages of this module that each package imports.
type importGraph map[string][]string

func (t tree) importGraph() importGraph {
	imports := importGraph{}
	t.code(func(s *source) {
		for _, name := range sortedKeys(s.imports) {
			if dir, ok := ours(s.imports[name]); ok {
				imports[s.dir] = append(imports[s.dir], dir)
			}
		}
	})
	return imports
}

// chain returns a shortest chain of imports from a package to a wanted one, or nil.
func (g importGraph) chain(from string, wanted func(dir string) bool) []string {
	chains := map[string][]string{from: {from}}
	for queue := []string{from}; len(queue) > 0; queue = queue[1:] {
		next := queue[0]
		if wanted(next) {
			return chains[next]
		}
		for _, dir := range g[next] {
			if chains[dir] == nil {
				chains[dir] = append(slices.Clone(chains[next]), dir)
				queue = append(queue, dir)
			}
		}
	}
	return nil
}

func checkClients(t tree) (findings []string) {
	isHostCode := func(dir string) bool { return listed(hostCode, dir) && !listed(clients, dir) }

	imports := t.importGraph()
	for _, dir := range sortedKeys(imports) {
		if !listed(clients, dir) || listed(hostTools, dir) {
			continue
		}
		if chain := imports.chain(dir, isHostCode); chain != nil {
			findings = append(findings, strings.Join(chain, " -> ")+": move what the client needs to node/spec or node/protocol")
		}
	}
	return findings
}

func checkDoers(t tree) (findings []string) {
	imports := t.importGraph()
	for _, doer := range doers {
		for _, decider := range deciders {
			if imports.chain(doer, func(dir string) bool { return dir == decider }) != nil {
				findings = append(findings, doer+" reaches "+decider+": who carries out does not decide")
			}
		}
	}
	return findings
}

var (
	// pureTime lists the parts of package time that replicated code may use: units and timestamp
	// conversions. The rest reads a clock, waits or depends on a time zone.
	pureTime = []string{
		"Duration", "Time", "Nanosecond", "Microsecond", "Millisecond", "Second", "Minute", "Hour",
		"Unix", "UnixMilli", "UTC", "RFC3339", "RFC3339Nano",
	}
	impureImports = []string{
		"os", "math/rand", "math/rand/v2", "crypto/rand", "hash/maphash", "log", "log/slog", "runtime", "runtime/debug",
		"syscall", "unsafe", "C", "github.com/hashicorp/go-hclog", "golang.org/x/sys/unix",
	}
	impureContext = []string{"WithTimeout", "WithTimeoutCause", "WithDeadline", "WithDeadlineCause"}
)

func checkReplicated(t tree) (findings []string) {
	t.code(func(s *source) {
		if !slices.Contains(replicated, s.dir) {
			return
		}
		add := func(n ast.Node, format string, args ...any) {
			findings = append(findings, s.at(n)+": replicated code "+fmt.Sprintf(format, args...))
		}
		for _, spec := range s.file.Imports {
			p, _ := strconv.Unquote(spec.Path.Value)
			if slices.Contains(impureImports, p) || strings.HasPrefix(p, "os/") {
				add(spec, "has import %q", p)
			}
		}
		s.uses(func(n ast.Node, p, name string) {
			switch {
			case p == "time" && !slices.Contains(pureTime, name),
				p == "context" && slices.Contains(impureContext, name),
				p == "fmt" && strings.HasPrefix(name, "Print"):
				add(n, "names %s.%s", p, name)
			}
		})
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GoStmt:
				add(n, "starts a goroutine")
			case *ast.SelectorExpr:
				if n.Sel.Name == "AppendedAt" {
					add(n, "names AppendedAt, the leader's clock: the entry carries its own stamp")
				}
			}
			return true
		})
	})
	return findings
}

// opensSocket reports whether p.name opens a socket or uses the network.
func opensSocket(p, name string) bool {
	switch p {
	case "net":
		if name == "Listener" { // net.Listener is only an interface
			return false
		}
		for _, prefix := range []string{"Listen", "Dial", "Lookup"} {
			if strings.HasPrefix(name, prefix) {
				return true
			}
		}
		return slices.Contains([]string{"FileConn", "FileListener", "FilePacketConn", "Resolver", "DefaultResolver"}, name)
	case "crypto/tls":
		return name == "Listen" || strings.HasPrefix(name, "Dial")
	case "net/http":
		return slices.Contains([]string{
			"Get", "Head", "Post", "PostForm", "ListenAndServe", "ListenAndServeTLS", "DefaultClient", "DefaultTransport",
		}, name)
	case "syscall", "golang.org/x/sys/unix":
		return slices.Contains([]string{"Socket", "Socketpair", "Connect", "Bind", "Listen"}, name)
	case "github.com/hashicorp/raft":
		return strings.HasPrefix(name, "NewTCPTransport")
	case "github.com/hashicorp/memberlist":
		return name == "NewNetTransport"
	}
	return false
}

func checkSockets(t tree) (findings []string) {
	t.code(func(s *source) {
		if slices.Contains(socketOpeners, s.dir) {
			return
		}
		add := func(n ast.Node, what string) {
			findings = append(findings, s.at(n)+": "+what+": sockets are opened only in "+strings.Join(socketOpeners, ", "))
		}
		s.uses(func(n ast.Node, p, name string) {
			if opensSocket(p, name) {
				add(n, path.Base(p)+"."+name)
			}
		})
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CompositeLit:
				switch s.httpType(n.Type) {
				case "Client":
					if !hasKey(n, "Transport") {
						add(n, "http.Client without a Transport")
					}
				case "Transport":
					if !hasKey(n, "DialContext") && !hasKey(n, "DialTLSContext") {
						add(n, "http.Transport without a dialer")
					}
				}
			case *ast.CallExpr:
				if id, ok := n.Fun.(*ast.Ident); ok && id.Name == "new" && len(n.Args) == 1 {
					if name := s.httpType(n.Args[0]); name != "" {
						add(n, "new(http."+name+")")
					}
				}
			case *ast.SelectorExpr:
				if n.Sel.Name == "ListenAndServe" || n.Sel.Name == "ListenAndServeTLS" {
					add(n, n.Sel.Name)
				}
			}
			return true
		})
	})
	return findings
}

// httpType is "Client" or "Transport" when e names that type of net/http.
func (s *source) httpType(e ast.Expr) string {
	sel, ok := e.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	id, ok := sel.X.(*ast.Ident)
	if !ok || s.imports[id.Name] != "net/http" || (sel.Sel.Name != "Client" && sel.Sel.Name != "Transport") {
		return ""
	}
	return sel.Sel.Name
}

func hasKey(lit *ast.CompositeLit, name string) bool {
	return slices.ContainsFunc(lit.Elts, func(e ast.Expr) bool {
		kv, ok := e.(*ast.KeyValueExpr)
		if !ok {
			return false
		}
		id, ok := kv.Key.(*ast.Ident)
		return ok && id.Name == name
	})
}

func checkProcesses(t tree) (findings []string) {
	t.code(func(s *source) {
		if slices.Contains(processStarters, s.dir) {
			return
		}
		where := ": child processes are started only in " + strings.Join(processStarters, ", ")
		for _, spec := range s.file.Imports {
			if spec.Path.Value == `"os/exec"` {
				findings = append(findings, s.at(spec)+": import of os/exec"+where)
			}
		}
		s.uses(func(n ast.Node, p, name string) {
			switch {
			case p == "os" && name == "StartProcess",
				(p == "syscall" || p == "golang.org/x/sys/unix") &&
					slices.Contains([]string{"ForkExec", "StartProcess", "Exec", "CreateProcess", "CreateProcessAsUser"}, name),
				p == "golang.org/x/sys/windows" && strings.HasPrefix(name, "CreateProcess"):
				findings = append(findings, s.at(n)+": "+path.Base(p)+"."+name+where)
			}
		})
	})
	return findings
}

// checkCommandPackages allows only node/cli, which builds the command tree, to import a package
// of commands.
func checkCommandPackages(t tree) (findings []string) {
	t.code(func(s *source) {
		for _, p := range s.imports {
			dir, _ := ours(p)
			hasCommands := path.Dir(dir) == "node/cli" && strings.HasSuffix(dir, "cmd")
			if hasCommands && s.dir != "node/cli" {
				findings = append(findings, s.path+": imports "+dir+": move shared code to a package named for its job")
			}
		}
	})
	return findings
}

func checkYAML(t tree) (findings []string) {
	t.code(func(s *source) {
		for _, spec := range s.file.Imports {
			if strings.Contains(spec.Path.Value, "yaml") && s.dir != "node/lib/datafile" {
				findings = append(findings, s.at(spec)+": import of "+spec.Path.Value+": use node/lib/datafile, which limits time and memory")
			}
		}
	})
	return findings
}

func checkCertificates(t tree) (findings []string) {
	t.code(func(s *source) {
		s.uses(func(n ast.Node, p, name string) {
			if p == "crypto/x509" && name == "CreateCertificate" && !slices.Contains(certificateSigners, s.dir) {
				findings = append(findings, s.at(n)+": x509.CreateCertificate: certificates are signed only in "+
					strings.Join(certificateSigners, ", "))
			}
		})
	})
	return findings
}

func checkPackageComments(t tree) (findings []string) {
	comments := map[string][]*source{}
	t.code(func(s *source) {
		list := comments[s.dir]
		if s.file.Doc != nil {
			list = append(list, s)
		}
		comments[s.dir] = list
	})
	for _, dir := range sortedKeys(comments) {
		list := comments[dir]
		if len(list) == 0 {
			findings = append(findings, dir+" has no package comment")
			continue
		}
		if len(list) > 1 {
			findings = append(findings, fmt.Sprintf("%s has %d package comments: %s and %s", dir, len(list), list[0].path, list[1].path))
		}
		s := list[0]
		name := s.file.Name.Name
		if base := strings.TrimSuffix(path.Base(s.path), ".go"); base != name && base != "doc" && !declaresType(s.file, base) {
			findings = append(findings, s.path+": the package comment belongs in "+name+".go, doc.go or the file of the main type")
		}
		if name != "main" && !strings.HasPrefix(s.file.Doc.Text(), "Package "+name+" ") {
			findings = append(findings, fmt.Sprintf("%s: the package comment begins %q", s.path, "Package "+name+" "))
		}
	}
	return findings
}

// declaresType reports whether the file declares an exported type with the given name. The
// comparison is case-insensitive.
func declaresType(f *ast.File, name string) bool {
	for _, decl := range f.Decls {
		gen, ok := decl.(*ast.GenDecl)
		if !ok {
			continue
		}
		for _, spec := range gen.Specs {
			if ts, ok := spec.(*ast.TypeSpec); ok && ts.Name.IsExported() && strings.EqualFold(ts.Name.Name, name) {
				return true
			}
		}
	}
	return false
}

func checkNames(t tree) (findings []string) {
	seen := map[string]bool{}
	t.code(func(s *source) {
		for _, name := range []string{s.file.Name.Name, path.Base(s.dir)} {
			if slices.Contains(meaninglessPackages, name) && !seen[s.dir] {
				seen[s.dir] = true
				findings = append(findings, s.dir+": a package called "+name+" says nothing: a helper lives with its user")
			}
		}
	})
	return findings
}

// testBinaryMark matches a literal with the suffix of a test binary, or with one of its flags.
var testBinaryMark = regexp.MustCompile(`^.(\.test(\.exe)?|-+test\.\w*|test\.(v|run|bench|short|timeout)).$`)

// checkTestDetection reports code in the binary that could act differently under test, so that the
// tests would not cover what users run. A test that needs a cheaper path must ask for it.
func checkTestDetection(t tree) (findings []string) {
	imports := t.importGraph()
	t.code(func(s *source) {
		add := func(n ast.Node, what string) {
			isThisPackage := func(dir string) bool { return dir == s.dir }
			if imports.chain(".", isThisPackage) != nil {
				findings = append(findings, s.at(n)+": main.go links "+s.dir+", which "+what)
			}
		}

		for _, spec := range s.file.Imports {
			if spec.Path.Value == `"testing"` || strings.HasPrefix(spec.Path.Value, `"testing/`) {
				add(spec, "imports "+spec.Path.Value)
			}
		}
		for n := range ast.Preorder(s.file) {
			if literal, ok := n.(*ast.BasicLit); ok && testBinaryMark.MatchString(literal.Value) {
				add(n, "looks for a test binary with "+literal.Value)
			}
		}
		s.uses(func(n ast.Node, p, name string) {
			if p == module+"/node/lib/signature" && name == "CacheAll" {
				add(n, "calls signature.CacheAll")
			}
		})
	})
	return findings
}

func checkSleep(t tree) (findings []string) {
	t.code(func(s *source) {
		if s.dir == "node/lib/sleep" || strings.HasPrefix(s.dir, "scripts/lab") {
			return
		}
		s.uses(func(n ast.Node, p, name string) {
			if p == "time" && name == "Sleep" {
				findings = append(findings, s.at(n)+": time.Sleep: wait for the condition, or use node/lib/sleep")
			}
		})

		// In a select statement, a timer competes with other events.
		for n := range ast.Preorder(s.file) {
			block, ok := n.(*ast.BlockStmt)
			for i := 0; ok && i < len(block.List); i++ {
				statement, ok := block.List[i].(*ast.ExprStmt)
				if ok && strings.HasPrefix(types.ExprString(statement.X), "<-time.After(") {
					findings = append(findings, s.at(statement)+": <-time.After: wait for the condition, or use node/lib/sleep")
				}
			}
		}
	})
	return findings
}

func checkLoggers(t tree) (findings []string) {
	std := []string{"Print", "Fatal", "Panic", "Default", "Set"}
	slogDefault := []string{"Default", "SetDefault", "Debug", "Info", "Warn", "Error", "Log", "LogAttrs"}
	t.code(func(s *source) {
		s.uses(func(n ast.Node, p, name string) {
			global := p == "log" && slices.ContainsFunc(std, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) ||
				p == "log/slog" && slices.Contains(slogDefault, strings.TrimSuffix(name, "Context"))
			if global {
				findings = append(findings, s.at(n)+": "+path.Base(p)+"."+name+": a logger is passed in")
			}
		})
	})
	return findings
}

// pastLevelUsers run while a voter still replays an old log, before the fleet has reached entry.MinLevel.
var pastLevelUsers = []string{"node/agent/raftmember/peers.go"}

// checkPastLevels finds code for the levels that every running fleet has reached.
func checkPastLevels(t tree) (findings []string) {
	t.code(func(s *source) {
		if strings.HasPrefix(s.path, "raftfsm/") || slices.Contains(pastLevelUsers, s.path) {
			return
		}
		s.uses(func(n ast.Node, p, name string) {
			level, err := strconv.Atoi(strings.TrimPrefix(name, "Level"))
			if p == module+"/raftfsm/entry" && err == nil && level <= int(entry.MinLevel) {
				findings = append(findings, s.at(n)+": every running fleet has reached entry."+name+": delete the branch")
			}
		})
	})
	return findings
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// lengthCheckers stream a known number of bytes, and report a different length themselves.
var lengthCheckers = []string{
	"node/lib/bounded/bounded.go", "node/api/quorumapi/programs.go", "node/command/outputcopy/outputcopy.go", "node/system/digestfile/digestfile.go",
	"node/gateway/awsrun/guard.go", "node/system/outbound/outbound.go", "node/system/outbound/s3.go",
	"node/cluster/audit/segment.go", // a wrong length breaks the hash chain, which triggers a repair
}

func checkHarmfulCalls(t tree) (findings []string) {
	t.code(func(s *source) {
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch sel, ok := n.(*ast.SelectorExpr); {
			case !ok || strings.HasPrefix(s.dir, "scripts/"):
			case sel.Sel.Name == "RemoveAll" && s.dir != "node/lib/rmtree":
				findings = append(findings, s.at(n)+": RemoveAll crosses mounts: use node/lib/rmtree")
			case sel.Sel.Name == "LimitReader" && !slices.Contains(lengthCheckers, s.path):
				findings = append(findings, s.at(n)+": LimitReader cuts silently: use node/lib/bounded")
			}
			return true
		})
	})
	return findings
}
