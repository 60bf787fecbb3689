package cli

// Starting a process costs several times as much as a typical command, so consecutive commands
// of a script share one worker process. Scripts from the last release start a process for
// every command, as do the current scripts with the -processes flag.

import (
	"encoding/gob"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/rogpeppe/go-internal/txtar"

	"fleet/node/cli/quorumcmd"
	"fleet/node/lib/testcheck"
)

const (
	workerCommand = "__script-worker"
	noInventory   = "SCRIPT_NO_INVENTORY" // an environment variable for "fleet dev"
)

var (
	foregroundFleet = regexp.MustCompile(`(?m)^((?:\[\S+\] +)*)exec (fleet [^&\n]*)$`)
	// These commands replace their process, or leave state in it.
	needsOwnProcess = regexp.MustCompile(`\b(agent|aws|dev|exec|init|join|pipe|shell)\b`)
	readsInventory  = regexp.MustCompile(`inventory|query|compliance|fleet (patch|state)|--where`)
)

// workerScripts copies the scripts, with "exits 0 fleet" in place of the built-in "exec fleet".
func workerScripts(t *testing.T) (dir string) {
	dir = t.TempDir()
	files, err := filepath.Glob(scriptDir + "/*.txtar")
	testcheck.NoError(t, err)
	for _, file := range files {
		archive, err := txtar.ParseFile(file)
		testcheck.NoError(t, err)
		archive.Comment = foregroundFleet.ReplaceAll(archive.Comment, []byte("${1}exits 0 $2"))
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, filepath.Base(file)), txtar.Format(archive), 0o600))
	}
	return dir
}

// useWorker sets a script up to run with a worker.
func useWorker(e *testscript.Env) error {
	w := new(worker)
	e.Values[workerKey{}] = w
	e.Defer(w.stop)
	text, err := os.ReadFile(filepath.Join(scriptDir, strings.TrimPrefix(filepath.Base(e.WorkDir), "script-")+".txtar"))
	if !readsInventory.Match(text) {
		e.Setenv(noInventory, "1")
	}
	return err
}

type commandResult struct {
	Code           int
	Stdout, Stderr string
}

// serveCommands is the worker's main function.
func serveCommands(main func(args []string) int) error {
	quorumcmd.PassphraseWork = 10
	requests, results := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)
	defer runtime.KeepAlive(os.Stderr) // keep the original stderr open for panic output
	for {
		var args []string
		if err := requests.Decode(&args); err != nil {
			return err
		}
		stdin, empty, inErr := os.Pipe()
		stdout, outErr := capture(&os.Stdout)
		stderr, errErr := capture(&os.Stderr)
		if err := errors.Join(inErr, outErr, errErr, empty.Close()); err != nil {
			return err
		}
		os.Stdin = stdin
		code := main(args)
		if err := errors.Join(stdin.Close(), results.Encode(commandResult{code, stdout(), stderr()})); err != nil {
			return err
		}
	}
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

// A worker is restarted when the script's environment or directory changes.
type worker struct {
	cmd      *exec.Cmd
	requests *gob.Encoder
	results  *gob.Decoder
}

type workerKey struct{}

func (w *worker) stop() {
	if w.cmd != nil {
		w.cmd.Process.Kill()
		w.cmd.Wait()
		w.cmd = nil
	}
}

func (w *worker) run(ts *testscript.TestScript, args []string) (r commandResult) {
	var env []string
	for _, variable := range scriptField(ts, "env").Seq2() {
		env = append(env, variable.String())
	}
	dir := ts.MkAbs(".")
	if env = append(env, "PWD="+dir); w.cmd == nil || !slices.Equal(env, w.cmd.Env) {
		w.stop()
		cmd := exec.Command("fleet", workerCommand)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, env, os.Stderr
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		ts.Check(errors.Join(inErr, outErr, cmd.Start()))
		*w = worker{cmd, gob.NewEncoder(in), gob.NewDecoder(out)}
	}
	ts.Check(w.requests.Encode(args))
	ts.Check(w.results.Decode(&r))
	return r
}

// scriptField reads state for which testscript has no accessor.
func scriptField(ts *testscript.TestScript, name string) reflect.Value {
	return reflect.ValueOf(ts).Elem().FieldByName(name)
}

// runProgram runs a program for a script, in its worker if possible. publish makes the
// output the script's stdout and stderr.
func runProgram(ts *testscript.TestScript, args []string) (r commandResult, publish func()) {
	w, _ := ts.Value(workerKey{}).(*worker)
	hasInput := scriptField(ts, "stdin").Len()+scriptField(ts, "ttyin").Len() > 0
	if w != nil && args[0] == "fleet" && !hasInput && !needsOwnProcess.MatchString(strings.Join(args, " ")) {
		r = w.run(ts, args)
		return r, func() {
			io.WriteString(ts.Stdout(), r.Stdout)
			io.WriteString(ts.Stderr(), r.Stderr)
		}
	}
	err := ts.Exec(args[0], args[1:]...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		r.Code, err = exit.ExitCode(), nil
	}
	ts.Check(err)
	r.Stdout, r.Stderr = ts.ReadFile("stdout"), ts.ReadFile("stderr")
	return r, func() {}
}
