package openssh

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

const (
	// marker starts a status line. The scripts print it as two words, the first in quotes, so that
	// an error message that repeats a script does not contain it.
	marker = "fleet-status: "

	maxOutput    = 1 << 20 // bytes before a status line
	reasonLines  = 3       // how many of the last lines explain a lost connection
	closeTimeout = 5 * time.Second
)

// becomeRoot replaces the user's shell with a root shell. sudo's prompt is a status line too.
// Because of exec, no shell remains that could read the password as a command if sudo fails. With
// sudo's setting noexec, the root shell starts but can run nothing, so it first tries that.
const becomeRoot = `{
	exec 2>&1
	shell='/bin/sh -c : || exit; echo "fleet-status:" root; exec /bin/sh'
	[ "$(id -u)" = 0 ] && exec /bin/sh -c "$shell"
	exec sudo -S -p 'fleet-status: password
' /bin/sh -c "$shell"
}
`

// Errors of OpenRootShell, besides a LoginError.
var (
	ErrSudo           = errors.New("cannot become root")
	ErrPasswordNeeded = errors.New("sudo needs a password")
	ErrPasswordWrong  = errors.New("sudo rejected the password")
)

// A Shell is a root shell on a host. It is not safe for concurrent use.
//
// The shell reads scripts from ssh's stdin, so they appear in no process's arguments. It answers
// each with a status line, and nothing more is sent until that arrives. That keeps the shell from
// reading ahead into a password or a file. Each script is enclosed in braces, so one that is cut
// off by a lost connection does not run at all.
type Shell struct {
	Address netip.Addr // the host's end of the connection; invalid if its sshd does not report that

	stdin  io.WriteCloser
	output *io.PipeReader // stdout and stderr, of both ssh and the host
	lines  *bufio.Scanner // reads output
	kill   context.CancelFunc
}

// ExitError reports a script that failed.
type ExitError struct {
	Code   int
	Output string
}

func (e *ExitError) Error() string {
	if e.Output == "" {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Output
}

// OpenRootShell logs in, and uses sudo unless the account is root. It sends the password only if
// sudo asks for it, and only once. If there is none, sudo gets the ssh password, provided that the
// host has already seen that. The shell outlives ctx, and the caller must close it.
func (d Destination) OpenRootShell(ctx context.Context, sudoPassword string) (*Shell, error) {
	if strings.ContainsAny(sudoPassword, "\r\n") {
		return nil, errors.New("the sudo password has more than one line")
	}

	lifetime, kill := context.WithCancel(context.WithoutCancel(ctx))
	reader, writer := io.Pipe()
	cmd := d.command(lifetime, "exec /bin/sh")
	cmd.Stdout = writer
	cmd.Stderr = writer
	stdin, prompts, err := d.start(cmd)
	if err != nil {
		kill()
		return nil, err
	}
	defer prompts.close()
	go func() {
		_ = cmd.Wait()     // the output explains a failure better than the exit code
		_ = writer.Close() // never fails
	}()

	s := &Shell{stdin: stdin, output: reader, lines: bufio.NewScanner(reader), kill: kill}
	if err := s.awaitLogin(ctx, prompts); err != nil {
		s.Close()
		return nil, err
	}

	if sudoPassword == "" && prompts.wasUsed() {
		sudoPassword = d.Password.Text
	}
	if err := s.elevate(ctx, sudoPassword); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// awaitLogin runs a first script, which tells a failure of ssh from one of sudo.
func (s *Shell) awaitLogin(ctx context.Context, prompts *passwordServer) error {
	output, err := s.Run(ctx, `echo "$SSH_CONNECTION"`)
	if closed, ok := errors.AsType[closedError](err); ok {
		return prompts.explain(explainLogin(closed.output))
	}
	if err != nil {
		return fmt.Errorf("cannot log in: %w", err)
	}

	// The output ends with the client's address and port, and then the server's. Banners can precede it.
	if fields := strings.Fields(output); len(fields) >= 4 {
		s.Address, _ = netip.ParseAddr(fields[len(fields)-2])
	}
	return nil
}

func (s *Shell) elevate(ctx context.Context, password string) error {
	_, status, err := s.exchange(ctx, strings.NewReader(becomeRoot))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrSudo, err)
	}
	if status == "root" {
		return nil
	}
	if password == "" {
		return ErrPasswordNeeded
	}

	_, status, err = s.exchange(ctx, strings.NewReader(password+"\n"))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrSudo, err)
	}
	if status != "root" {
		return ErrPasswordWrong
	}
	return nil
}

// Run runs a script and returns its combined stdout and stderr. Variables and traps stay set for
// later scripts. If ctx ends, the connection is closed.
func (s *Shell) Run(ctx context.Context, script string) (string, error) {
	framed := fmt.Sprintf("{ { %s\n} </dev/null; echo 'fleet-status:' $?; }\n", script)
	output, status, err := s.exchange(ctx, strings.NewReader(framed))
	if err != nil {
		return "", err
	}

	code, err := strconv.Atoi(status)
	if err != nil {
		return "", fmt.Errorf("unexpected status %.40q from the host's shell", status)
	}
	if code != 0 {
		return "", &ExitError{Code: code, Output: output}
	}
	return output, nil
}

// Upload writes the first size bytes of content to a file. After an error, the shell is unusable.
func (s *Shell) Upload(ctx context.Context, path string, content io.ReaderAt, size int64) error {
	// If head fails, as on a full disk, the shell must exit. It would run the rest of the file otherwise.
	script := fmt.Sprintf("{ echo 'fleet-status:' ready; head -c %d >%s || exit; echo 'fleet-status:' 0; }\n", size, Quote(path))
	if _, _, err := s.exchange(ctx, strings.NewReader(script)); err != nil {
		return err
	}
	_, _, err := s.exchange(ctx, io.NewSectionReader(content, 0, size))
	return err
}

// exchange sends input, and returns the next status with the output that precedes it.
func (s *Shell) exchange(ctx context.Context, input io.Reader) (output, status string, err error) {
	if ctx.Err() != nil {
		return "", "", context.Cause(ctx)
	}
	stop := context.AfterFunc(ctx, s.kill)
	defer stop()

	if _, err := io.Copy(s.stdin, input); err != nil {
		s.kill() // ssh has usually exited already, and its output has the reason
	}

	output, status, err = readStatus(s.lines)
	if ctx.Err() != nil {
		return "", "", context.Cause(ctx)
	}
	return output, status, err
}

// readStatus reads up to the next marker, which may follow output that lacks a final newline.
func readStatus(lines *bufio.Scanner) (output, status string, _ error) {
	var text strings.Builder
	for lines.Scan() {
		before, status, found := strings.Cut(lines.Text(), marker)
		text.WriteString(before + "\n")
		if text.Len() > maxOutput {
			return "", "", fmt.Errorf("the host printed more than %d bytes", maxOutput)
		}
		if found {
			return strings.TrimSpace(text.String()), status, nil
		}
	}
	if err := lines.Err(); err != nil {
		return "", "", fmt.Errorf("read from ssh: %w", err)
	}
	return "", "", closedError{text.String()}
}

// A closedError reports that ssh has exited.
type closedError struct{ output string }

// Error returns the end of the output, where the reason follows any banners.
func (e closedError) Error() string {
	output := strings.TrimSpace(e.output)
	if output == "" {
		return "the ssh connection was closed"
	}
	lines := strings.Split(output, "\n")
	last := lines[max(0, len(lines)-reasonLines):]
	return strings.Join(last, "\n")
}

// Close ends the shell, and gives it a few seconds to run its exit trap.
func (s *Shell) Close() {
	defer s.kill()
	timer := time.AfterFunc(closeTimeout, s.kill)
	defer timer.Stop()

	_ = s.stdin.Close()                  // fails only if ssh has exited
	_, _ = io.Copy(io.Discard, s.output) // only waits for ssh to exit
}

// Quote returns text as one word of a shell script.
func Quote(text string) string {
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
