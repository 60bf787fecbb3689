package session

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/windows"
	"golang.org/x/term"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/sessionwire"
	"fleet/node/system/process"
)

// Wine 8 leaves a process in a pseudoconsole without standard handles, so the tests open them.
var underWine = windows.NewLazySystemDLL("ntdll.dll").NewProc("wine_get_version").Find() == nil

func init() { actAsShell = playRole }

// playRole makes this binary the shell of a session if it has a role.
func playRole() {
	role := os.Getenv("LC_TEST_ROLE")
	if role == "" {
		return
	}
	if underWine && os.Getenv("SSH_TTY") != "" {
		os.Stdin, _ = os.OpenFile("CONIN$", os.O_RDWR, 0)
		os.Stdout, _ = os.OpenFile("CONOUT$", os.O_RDWR, 0)
		windows.SetStdHandle(windows.STD_ERROR_HANDLE, windows.Handle(os.Stdout.Fd()))
	}
	switch role {
	case "copy":
		io.Copy(os.Stdout, os.Stdin)
		fmt.Fprint(os.Stderr, os.Getenv("FLEET_SESSION"), os.Getenv("AGENT_SECRET"))
		os.Exit(3010)
	case "size":
		for {
			columns, rows, _ := term.GetSize(int(os.Stdout.Fd()))
			fmt.Printf("%dx%d\n", columns, rows)
			time.Sleep(20 * time.Millisecond)
		}
	case "interrupt":
		interrupts := make(chan os.Signal, 1)
		signal.Notify(interrupts, os.Interrupt)
		fmt.Println("ready")
		<-interrupts
		fmt.Println("interrupted")
		os.Exit(9)
	case "lines":
		fmt.Print(strings.Repeat("0123456789\n", 2000), "Grüße")
	case "flood":
		for {
			fmt.Print(strings.Repeat("0123456789\n", 100))
		}
	case "parent":
		child := exec.Command(os.Args[0], os.Args[1:]...)
		child.Env = append(os.Environ(), "LC_TEST_ROLE=sleep")
		child.SysProcAttr = &windows.SysProcAttr{CreationFlags: windows.DETACHED_PROCESS}
		child.Start()
		fmt.Printf("<%d>\n", child.Process.Pid)
		os.Stdin.Read(make([]byte, 1))
	case "sleep":
		time.Sleep(time.Minute)
	}
	os.Exit(0)
}

// remote is a command that runs in a session.
type remote struct {
	*ssh.Session
	in   io.WriteCloser
	out  *bufio.Reader
	errs bytes.Buffer
}

// startRole runs this binary as PowerShell, or an interactive cmd.exe if role is empty.
func (h *host) startRole(t *testing.T, role string, terminal bool) *remote {
	t.Helper()
	r := &remote{Session: h.session(t)}
	start := r.Shell
	switch {
	case role != "":
		t.Setenv("ProgramFiles", t.TempDir())
		t.Cleanup(func() { h.end() }) // a running program cannot be removed
		shell := process.WindowsPowerShells()[0]
		self, _ := os.Executable()
		binary, err := os.ReadFile(self)
		testcheck.NoError(t, errors.Join(err, os.MkdirAll(filepath.Dir(shell), 0o700), os.WriteFile(shell, binary, 0o700), r.Setenv("LC_TEST_ROLE", role)))
	case underWine:
		start = func() error { return r.Start("cmd /c 'cmd <CONIN$ >CONOUT$ 2>&1'") }
	default:
		start = func() error { return r.Start("cmd") }
	}
	if terminal {
		testcheck.NoError(t, r.RequestPty("xterm", 30, 100, nil))
	}
	r.in, _ = r.StdinPipe()
	out, _ := r.StdoutPipe()
	r.out, r.Stderr = bufio.NewReader(out), &r.errs
	testcheck.NoError(t, start())
	return r
}

// until returns the output before want.
func (r *remote) until(t *testing.T, want string) string {
	t.Helper()
	var seen []byte
	for !bytes.HasSuffix(seen, []byte(want)) {
		b, err := r.out.ReadByte()
		if err != nil {
			t.Fatalf("%v after %q, want %q; exit: %v", err, seen[max(0, len(seen)-500):], want, r.Wait())
		}
		seen = append(seen, b)
	}
	return string(seen[:len(seen)-len(want)])
}

func (r *remote) wantExit(t *testing.T, code int) {
	t.Helper()
	err := r.Wait()
	if exit, ok := errors.AsType[*ssh.ExitError](err); !ok || exit.ExitStatus() != code {
		t.Fatalf("got %v, stderr %q; want exit code %d", err, &r.errs, code)
	}
}

func TestWindowsCommand(t *testing.T) {
	t.Setenv("AGENT_SECRET", "leaked")
	r := serve(t, nil).startRole(t, "copy", false)
	sent := strings.Repeat("\x00\xff\x1a\r\n", 50_000)
	io.WriteString(r.in, sent)
	r.in.Close()
	got, _ := io.ReadAll(r.out)
	if r.wantExit(t, 3010); string(got) != sent || r.errs.String() != "session-1" {
		t.Errorf("got %d of %d bytes, stderr %q", len(got), len(sent), &r.errs)
	}
}

func TestWindowsCmd(t *testing.T) {
	out, err := serve(t, nil).session(t).Output("cmd /c 'echo %OS%& exit 7'")
	if exit, ok := errors.AsType[*ssh.ExitError](err); !ok || exit.ExitStatus() != 7 || string(out) != "Windows_NT\r\n" {
		t.Errorf("got %v, %q", err, out)
	}
}

func TestWindowsTerminal(t *testing.T) {
	var cast bytes.Buffer
	h := serve(t, func(c *Config) { c.Record = &cast })
	r := h.startRole(t, "", true)
	r.until(t, ">")
	io.WriteString(r.in, "echo %TERM%-%FLEET_SESSION%\r")
	r.until(t, "xterm-session-1")
	io.WriteString(r.in, "exit 5\r")
	r.wantExit(t, 5)
	testcheck.NoError(t, h.end())
	if h.result != (Result{Ending: sessionwire.Closed, Code: 5}) || !strings.Contains(cast.String(), "xterm-session-1") {
		t.Errorf("result %+v, recording:\n%s", h.result, &cast)
	}
}

func TestWindowsResize(t *testing.T) {
	r := serve(t, nil).startRole(t, "size", true)
	r.until(t, "100x30")
	ok, err := r.SendRequest("window-change", true, ssh.Marshal(size{Columns: 120, Rows: 40}))
	testcheck.NoError(t, err)
	if !ok && underWine {
		t.Skip("Wine does not implement ResizePseudoConsole")
	}
	r.until(t, "120x40")
}

func TestWindowsCtrlC(t *testing.T) {
	if underWine {
		t.Skip("Wine's console host exits when it reads Ctrl-C")
	}
	r := serve(t, nil).startRole(t, "interrupt", true)
	r.until(t, "ready")
	io.WriteString(r.in, "\x03")
	r.until(t, "interrupted")
	r.wantExit(t, 9)
}

func TestWindowsLastOutput(t *testing.T) {
	r := serve(t, nil).startRole(t, "lines", true)
	r.until(t, "Grüße")
	testcheck.NoError(t, r.Wait())
}

func TestWindowsHangupDuringOutput(t *testing.T) {
	for _, terminal := range []bool{false, true} {
		h := serve(t, nil)
		h.startRole(t, "flood", terminal).until(t, "789")
		testcheck.NoError(t, h.session(t).RequestPty("xterm", 0, 0, nil)) // never gets a command
		if err := h.end(); err != nil {
			t.Errorf("terminal %v: %v", terminal, err)
		}
	}
}

func TestWindowsProcessTree(t *testing.T) {
	for _, ending := range []sessionwire.Ending{sessionwire.Closed, sessionwire.Disconnected, sessionwire.Killed} {
		for _, terminal := range []bool{false, true} {
			t.Run(fmt.Sprint(ending, "-", terminal), func(t *testing.T) {
				h := serve(t, nil)
				r := h.startRole(t, "parent", terminal)
				r.until(t, "<")
				pid, _ := strconv.Atoi(r.until(t, ">"))
				child, err := windows.OpenProcess(windows.SYNCHRONIZE, false, uint32(pid))
				testcheck.NoError(t, err)
				defer windows.CloseHandle(child)
				switch ending {
				case sessionwire.Closed:
					io.WriteString(r.in, "\r")
					testcheck.NoError(t, r.Wait())
				case sessionwire.Killed:
					h.kill(KillCause(errors.New("killed")))
					if r.Wait() == nil {
						t.Error("a killed command succeeded")
					}
				}
				if h.end(); h.result.Ending != ending {
					t.Errorf("result %+v", h.result)
				}
				if event, err := windows.WaitForSingleObject(child, 10_000); event != windows.WAIT_OBJECT_0 {
					t.Errorf("a detached process survived: %v", err)
				}
			})
		}
	}
}

func TestWindowsOtherAccount(t *testing.T) {
	h := serve(t, func(c *Config) { c.Account.Name, c.Account.Own = "deploy", false })
	_, err := h.client.NewSession()
	if h.end(); err == nil || !strings.Contains(err.Error(), "agent's account") || h.result.Ending != sessionwire.Denied {
		t.Errorf("got %v, %+v", err, h.result)
	}
}

func TestWindowsMissingShell(t *testing.T) {
	s := serve(t, nil).session(t)
	t.Setenv("ProgramFiles", t.TempDir())
	t.Setenv("SystemRoot", t.TempDir())
	if out, err := s.CombinedOutput("Get-Date"); err == nil || !strings.Contains(string(out), "powershell.exe does not exist") {
		t.Errorf("got %v, %q", err, out)
	}
}

func TestWindowsSFTP(t *testing.T) {
	h, path := serve(t, nil), filepath.Join(t.TempDir(), "upload.txt")
	client, err := sftp.NewClient(h.client)
	testcheck.NoError(t, err)
	f, err := client.Create("/" + filepath.ToSlash(path))
	testcheck.NoError(t, err)
	_, err = f.Write([]byte("a\nb"))
	testcheck.NoError(t, errors.Join(err, f.Close(), client.Close()))
	if got, err := os.ReadFile(path); string(got) != "a\nb" || !strings.Contains(h.seen(), "upload.txt") {
		t.Errorf("got %q, %v, events %q", got, err, h.seen())
	}
}
