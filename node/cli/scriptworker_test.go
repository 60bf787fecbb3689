package cli

// Starting a process costs several times as much as a typical command, so the scripts send their
// commands to a few long-lived worker processes. With the -processes flag, every command gets a
// process of its own.

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
)

const workerCommand = "__script-worker"

// A commandRequest is what a new process would get from the script.
type commandRequest struct {
	Args []string
	Env  []string
	Dir  string
}

type commandResult struct {
	Code           int
	Stdout, Stderr string
}

// serveCommands is a worker's main function. It runs one command at a time, until its input ends.
func serveCommands(main func(args []string) int) error {
	requests := gob.NewDecoder(os.Stdin)
	results := gob.NewEncoder(os.Stdout)
	defer runtime.KeepAlive(os.Stderr) // keep the original stderr open for panic output

	for {
		var request commandRequest
		err := requests.Decode(&request)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		result, err := request.run(main)
		if err != nil {
			return err
		}
		if err := results.Encode(result); err != nil {
			return err
		}
	}
}

// run gives this process the request's directory and environment, and new streams.
func (r commandRequest) run(main func(args []string) int) (commandResult, error) {
	if err := os.Chdir(r.Dir); err != nil {
		return commandResult{}, err
	}
	os.Clearenv()
	for _, variable := range r.Env {
		name, value, _ := strings.Cut(variable, "=")
		if err := os.Setenv(name, value); err != nil {
			return commandResult{}, fmt.Errorf("set %s: %w", name, err)
		}
	}

	stdin, empty, inErr := os.Pipe()
	stdout, outErr := capture(&os.Stdout)
	stderr, errErr := capture(&os.Stderr)
	if err := errors.Join(inErr, outErr, errErr, empty.Close()); err != nil {
		return commandResult{}, err
	}
	os.Stdin = stdin
	defer stdin.Close()

	code := main(r.Args)
	return commandResult{Code: code, Stdout: stdout(), Stderr: stderr()}, nil
}

// capture replaces a stream with a pipe. finish closes it and returns what was written.
func capture(stream **os.File) (finish func() string, _ error) {
	r, w, err := os.Pipe()
	*stream = w
	written := make(chan string, 1)
	go func() {
		defer r.Close()
		b, _ := io.ReadAll(r) // a pipe fails only at its end
		written <- string(b)
	}()
	return func() string { w.Close(); return <-written }, err
}

type worker struct {
	cmd      *exec.Cmd
	stdin    io.Closer
	requests *gob.Encoder
	results  *gob.Decoder
}

func startWorker() (*worker, error) {
	cmd := exec.Command("fleet", workerCommand)
	cmd.Stderr = os.Stderr

	// A command mostly waits for the fleet, and each idle thread would spin before it sleeps.
	cmd.Env = []string{"GOGC=" + os.Getenv("GOGC"), "GORACE=" + os.Getenv("GORACE"), "GOMAXPROCS=1"}

	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return &worker{cmd: cmd, stdin: in, requests: gob.NewEncoder(in), results: gob.NewDecoder(out)}, nil
}

func (w *worker) run(request commandRequest) (result commandResult, _ error) {
	if err := w.requests.Encode(request); err != nil {
		return result, err
	}
	err := w.results.Decode(&result)
	return result, err
}

// stop lets an idle worker exit by itself, because only then does it write its coverage data.
func (w *worker) stop() {
	w.stdin.Close()
	w.cmd.Wait()
}

func (w *worker) kill() {
	w.cmd.Process.Kill()
	w.cmd.Wait()
}

// A workerPool has at most one worker for each script that runs at the same time.
type workerPool struct {
	commands []*cli.Command

	mu   sync.Mutex // guards idle
	idle []*worker
}

// workerPoolKey is the key of a script's value that holds the pool.
type workerPoolKey struct{}

func newWorkerPool(t *testing.T) *workerPool {
	p := &workerPool{commands: commandTree(newWorld(t).Env)}
	t.Cleanup(func() {
		for _, w := range p.idle {
			w.stop()
		}
	})
	return p
}

func (p *workerPool) take() (*worker, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.idle) == 0 {
		return startWorker()
	}
	last := len(p.idle) - 1
	w := p.idle[last]
	p.idle = p.idle[:last]
	return w, nil
}

func (p *workerPool) run(request commandRequest) (commandResult, error) {
	w, err := p.take()
	if err != nil {
		return commandResult{}, fmt.Errorf("start a worker: %w", err)
	}

	result, err := w.run(request)
	if err != nil {
		w.kill()
		return commandResult{}, fmt.Errorf("the worker ended; does the command need its own process? %w", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, w)
	return result, nil
}

var (
	// These commands replace their process, or leave state in it.
	ownProcessCommands = []string{"agent", "aws", "dev", "exec", "init", "join", "param exec", "shell"}

	// Go reads these variables only once in a process.
	readOnce = regexp.MustCompile(`(?i)^(TZ|SSL_CERT_FILE|SSL_CERT_DIR|[A-Z]+_PROXY)=.`)
)

// accepts reports whether a worker would run a command as a new process does.
func (p *workerPool) accepts(request commandRequest) bool {
	if request.Args[0] != "fleet" || slices.ContainsFunc(request.Env, readOnce.MatchString) {
		return false
	}

	line, err := arrange(p.commands, request.Args[1:])
	if err != nil || line.help {
		return true // no command runs
	}
	return !slices.Contains(ownProcessCommands, strings.Join(cmdenv.Names(line.path), " "))
}

func TestWorkersAccept(t *testing.T) {
	pool := newWorkerPool(t)
	for _, c := range []struct {
		line, variable string
		want           bool
	}{
		{line: "fleet node ls --label env=dev", want: true},
		{line: "fleet run --all -- exec init", want: true},
		{line: "fleet agent --help", want: true},
		{line: "fleet agent --no-such-flag", want: true},
		{line: "fleet agent"},
		{line: "fleet --context acme exec web1 -- true"},
		{line: "fleet param exec /app -- true"},
		{line: "fleet node ls", variable: "TZ=Asia/Tokyo"},
		{line: "sh -c true"},
	} {
		request := commandRequest{Args: strings.Fields(c.line), Env: []string{c.variable}}
		if got := pool.accepts(request); got != c.want {
			t.Errorf("%s %s: got %t, want %t", c.variable, c.line, got, c.want)
		}
	}
}

// runProgram runs a program for a script, in a worker if possible. publish makes the
// output the script's stdout and stderr.
func runProgram(ts *testscript.TestScript, args []string) (r commandResult, publish func()) {
	request := commandRequest{Args: args, Dir: ts.MkAbs(".")}
	for _, variable := range scriptField(ts, "env").Seq2() {
		request.Env = append(request.Env, variable.String())
	}
	request.Env = append(request.Env, "PWD="+request.Dir)

	pool, hasWorkers := ts.Value(workerPoolKey{}).(*workerPool)
	hasInput := scriptField(ts, "stdin").Len()+scriptField(ts, "ttyin").Len() > 0
	if hasWorkers && !hasInput && pool.accepts(request) {
		r, err := pool.run(request)
		ts.Check(err)
		return r, func() {
			io.WriteString(ts.Stdout(), r.Stdout)
			io.WriteString(ts.Stderr(), r.Stderr)
		}
	}

	err := ts.Exec(args[0], args[1:]...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		r.Code = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	r.Stdout = ts.ReadFile("stdout")
	r.Stderr = ts.ReadFile("stderr")
	return r, func() {}
}

// scriptField reads state for which testscript has no accessor.
func scriptField(ts *testscript.TestScript, name string) reflect.Value {
	return reflect.ValueOf(ts).Elem().FieldByName(name)
}

var foregroundFleet = regexp.MustCompile(`(?m)^((?:\[\S+\] +)*)exec (fleet [^&\n]*)$`)

// forWorkers copies scripts into a new directory, and returns the copies. They have "exits 0 fleet"
// in place of the built-in "exec fleet", which always starts a process.
func forWorkers(t *testing.T, scripts []string) (copies []string) {
	dir := t.TempDir()
	for _, file := range scripts {
		archive := readScript(t, file)
		archive.Comment = foregroundFleet.ReplaceAll(archive.Comment, []byte("${1}exits 0 $2"))

		copied := filepath.Join(dir, filepath.Base(file))
		writeScript(t, copied, archive)
		copies = append(copies, copied)
	}
	return copies
}

// A script's "fleet dev" omits expensive work if these environment variables are set.
const (
	noInventory    = "SCRIPT_NO_INVENTORY"
	noBinaryDigest = "SCRIPT_NO_BINARY_DIGEST"
)

var readsInventory = regexp.MustCompile(`inventory|query|compliance|fleet (patch|state)|--where`)

// omitUnusedWork sets the variables for the work whose result a script does not read.
func omitUnusedWork(e *testscript.Env, script string) {
	if !readsInventory.MatchString(script) {
		e.Setenv(noInventory, "1")
	}
	if !strings.Contains(script, "fleet upgrade") {
		e.Setenv(noBinaryDigest, "1")
	}
}

// adjustDev applies those variables.
func adjustDev(options *devfleet.Options) {
	if os.Getenv(noInventory) != "" {
		options.Inventory = false
	}
	if os.Getenv(noBinaryDigest) != "" {
		options.Program = os.DevNull
	}
}
